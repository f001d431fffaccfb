import { expect, test } from "vitest";

import {
  RegistryCluster,
  type Host,
  followerOf,
  leaderOf,
} from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";
import { copyOf } from "#test/support/store-content.ts";

// Tests startup on a disk that was rolled back, as when a VM is restored from a snapshot.

const zoneNames = (host: Host): string[] => [...host.replica.state.zones.values()].map(({ name }) => name);

/** Runs `meanwhile`, then stops the host and restores its disk to the earlier state. */
async function rollBackDisk(
  replicas: RegistryCluster,
  host: Host,
  meanwhile: () => Promise<void>,
): Promise<void> {
  await replicas.kill(host);
  const before = copyOf(host.disk.durable);
  await replicas.restart(host);
  await replicas.settled();
  await meanwhile();
  await replicas.settled();
  await replicas.kill(host);
  host.disk.visible = copyOf(before);
  host.disk.durable = before;
}

test("a sole voter with a rolled-back disk recovers lost entries from peers and reuses no ID", async () => {
  const replicas = await RegistryCluster.form(2);
  const host = leaderOf(replicas);
  await replicas.createZone(host, "before");
  await rollBackDisk(replicas, host, async () => {
    for (const name of ["lost 1", "lost 2", "lost 3"]) await replicas.createZone(host, name);
  });
  await replicas.restart(host);
  await replicas.settled();
  const written = await replicas.createZone(host, "after");
  expect(written.result).toMatchObject({ ok: true });
  await replicas.settled();
  expect(zoneNames(host)).toEqual(["before", "lost 1", "lost 2", "lost 3", "after"]);
  expect(new Set(replicas.registries())).toHaveLength(1);
});

test("a sole voter that started isolated halts when a peer has entries it lost", async () => {
  const replicas = await RegistryCluster.form(2);
  const host = leaderOf(replicas);
  const other = replicas.anyUp(host);
  await rollBackDisk(replicas, host, async () => {
    for (const name of ["lost 1", "lost 2", "lost 3"]) await replicas.createZone(host, name);
  });
  replicas.mesh.cut([host.peer], [other.peer]);
  await replicas.restart(host);
  await replicas.clock.until(() => host.replica.status().role === "leader");
  replicas.mesh.heal();
  await replicas.clock.until(() => host.replica.status().halted !== null);
  expect(host.replica.status().halted).toMatch(
    /disk was rolled back to an older state: it lacks acknowledged changes that \S+ still has; to continue/,
  );
  await expect(replicas.createZone(host, "more")).rejects.toMatchObject({ kind: "quorum_lost" });
  expect(zoneNames(other)).toEqual(["lost 1", "lost 2", "lost 3"]);
});

test("a follower with a rolled-back disk recovers lost entries from the leader", async () => {
  const replicas = await RegistryCluster.form(3);
  const host = followerOf(replicas);
  await rollBackDisk(replicas, host, async () => {
    for (const name of ["lost 1", "lost 2", "lost 3"]) await replicas.createZone(leaderOf(replicas), name);
  });
  await replicas.restart(host);
  await replicas.settled();
  expect(zoneNames(host)).toEqual(["lost 1", "lost 2", "lost 3"]);
  expect((await replicas.createZone(host, "after")).result).toMatchObject({ ok: true });
});
