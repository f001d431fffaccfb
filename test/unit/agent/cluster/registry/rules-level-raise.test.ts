import { expect, test } from "vitest";

import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { makeOlderCluster } from "#test/support/level-6-log.ts";
import { RegistryCluster, type Host } from "./registry-cluster-fixture.ts";

const snapshotsOf = ({ log }: Host) =>
  log.lines.filter(({ text }) => text === "took a snapshot of the registry");

test("a cluster of the first release rises by itself, and each host takes one snapshot at today's level", async () => {
  const replicas = new RegistryCluster();
  await replicas.createCluster(makeOlderCluster);
  await replicas.join();
  const { clock, hosts } = replicas;
  await clock.until(() => hosts.every(({ replica }) => replica.state.level === SUPPORTED_LEVEL), 60_000);
  await replicas.write(replicas.anyUp(), { type: "zone.create", name: "later" });
  await clock.advance(5000);
  expect(hosts.map((host) => snapshotsOf(host).length)).toEqual([1, 1]);
});

test("a write is refused below the previous release's level, with the host that holds the level back", async () => {
  const replicas = new RegistryCluster();
  const host = await replicas.createCluster((member) =>
    makeOlderCluster(member && { ...member, software_version: "0.3.0" }),
  );
  await replicas.clock.advance(5000);
  expect(host.replica.state.level).toBe(3);
  await expect(
    host.replica.submit({ type: "zone.create", name: "a" }, { by: "agent" }),
  ).rejects.toMatchObject({
    kind: "upgrade_required",
    facts: { members: ["tnt1.public.i"] },
  });
});
