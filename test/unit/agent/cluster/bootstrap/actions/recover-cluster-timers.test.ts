import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, beforeAll, test } from "vitest";

import { StoreDamaged } from "#agent/ports/cluster-stores.ts";
import { RECOVERY_INDEX_GAP } from "#shared/lib/limits.ts";
import { request } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import {
  ANONYMOUS,
  failWriteStep,
  LostCluster,
  recoveryFailure,
  zonesOf,
} from "#test/unit/agent/cluster/bootstrap/recovery-fixture.ts";

// These recoveries wait seconds for real timers, so they run concurrently, each on its own cluster.

const BY = { by: "admin", timeoutMs: 5000 } as const;

let root: string;
beforeAll(async () => {
  root = await mkdtemp(join(tmpdir(), "muster-recover-"));
});
afterAll(() => rm(root, { recursive: true, force: true }));

test.concurrent("a recovered cluster accepts writes immediately and keeps them across a restart", async ({
  expect,
}) => {
  await using lost = new LostCluster(await mkdtemp(join(root, "cluster-")));
  const host = await lost.survivor(2);
  await host.recover(ANONYMOUS);
  const { index } = await host.group.replica.submit({ type: "zone.create", name: "later" }, BY);
  expect(index).toBeGreaterThan(RECOVERY_INDEX_GAP);
  await host.kill();
  await host.boot();
  expect(host.bootstrap.state).toMatchObject({ name: "completed", action: "recover_cluster" });
  await host.group.replica.readBarrier({ timeoutMs: 5000 });
  expect(zonesOf(host)).toEqual(["zone-1", "later"]);
});

test.concurrent("recovery is rejected if a quorum has just started and elects a leader in time", async ({
  expect,
}) => {
  await using lost = new LostCluster(await mkdtemp(join(root, "cluster-")));
  const host = await lost.survivor(1);
  for (const n of [2, 3, 4]) await lost.survivor(n);
  lost.mesh.heal();
  const fresh = await lost.host(9);
  const [here, there] = await Promise.all([
    host.dryRun(ANONYMOUS),
    fresh.dryRun(request({ nodes: [host.address] })),
  ]);
  const action = { code: "config_error", details: { field: "action" } };
  expect(here).toMatchObject({ ok: false, failure: action });
  expect(there).toMatchObject({ ok: false, failure: action });
  expect(JSON.stringify(there)).toContain("reports that the cluster has a leader");
  expect(host.group.replica.status().leader).not.toBeNull();
});

test.concurrent("the new incarnation survives a power loss right after the write", async ({ expect }) => {
  await using lost = new LostCluster(await mkdtemp(join(root, "cluster-")));
  const host = await lost.survivor(1);
  const cut = Promise.withResolvers<void>();
  host.disk.beforeWrite = async () => {
    if (host.bootstrap.steps.at(-1)?.name !== "start" || host.bootstrap.steps.at(-1)?.state !== "done")
      return;
    cut.resolve();
    throw new Error("power is out");
  };
  void host.recover(ANONYMOUS);
  await cut.promise;
  await host.kill();
  host.disk.cutPower();
  host.disk.beforeWrite = () => Promise.resolve();
  await host.boot();
  expect(host.bootstrap.state).toMatchObject({ name: "completed", action: "recover_cluster" });
  await host.group.replica.readBarrier({ timeoutMs: 5000 });
  expect(host.state.cluster?.incarnation).toBe(2);
  expect(zonesOf(host)).toEqual(["zone-1"]);
});

test.concurrent("a member with an unreadable store keeps its identity after a failed attempt", async ({
  expect,
}) => {
  await using lost = new LostCluster(await mkdtemp(join(root, "cluster-")));
  const from = await lost.survivor(2, ["zone-2"]);
  const host = await lost.survivor(1);
  host.group.cluster.copy = () => Promise.reject(new StoreDamaged("entry 4 is damaged", "do something"));
  failWriteStep(host);
  const body = request({ nodes: [from.address] });
  expect(recoveryFailure(await host.recover(body))).toMatchObject({ code: "internal_error" });
  expect(host.identity).toMatchObject({ clusterId: "c1", incarnation: 1 });
  host.disk.beforeWrite = () => Promise.resolve();
  await expect.poll(() => host.group.replica.status().halted).toBeNull();
  await host.recover(body);
  expect(zonesOf(host)).toEqual(["zone-1", "zone-2"]);
  expect(host.identity).toMatchObject({ incarnation: 2, uid: 1 });
});

test.concurrent("a failure on a fresh host leaves no identity", async ({ expect }) => {
  await using lost = new LostCluster(await mkdtemp(join(root, "cluster-")));
  await lost.survivor(2);
  const fresh = await lost.host(9);
  failWriteStep(fresh);
  expect(await fresh.recover(request({ nodes: ["10.0.0.2"] }))).toMatchObject({ name: "error" });
  await fresh.kill();
  await fresh.boot();
  expect(fresh.identity).toBeNull();
  expect(fresh.bootstrap.state).toMatchObject({ name: "error" });
});
