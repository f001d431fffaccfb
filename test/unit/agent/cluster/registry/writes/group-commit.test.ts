import { expect, test } from "vitest";

import { RegistryCluster, type Host } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

/** A leader whose followers' disks hang, so that nothing commits until `release` is called. */
async function withSlowFollowers() {
  const cluster = await RegistryCluster.form(3);
  const leader = cluster.leader as Host;
  const { promise, resolve: release } = Promise.withResolvers<void>();
  for (const { disk } of cluster.hosts.filter((host) => host !== leader)) disk.beforeWrite = () => promise;
  const writes: Promise<unknown>[] = [];
  /** Submits one command per event loop iteration, and returns the number of batches that the leader has synced. */
  const submit = async (count: number): Promise<number> => {
    const { syncs } = leader.disk;
    for (let n = 0; n < count; n += 1) {
      writes.push(leader.replica.submit({ type: "zone.create", name: `z${writes.length}` }, { by: "admin" }));
      await cluster.clock.advance(0);
    }
    return leader.disk.syncs - syncs;
  };
  const logged = (): number =>
    leader.disk.durable.entries.filter(({ data }) => data.includes("zone.create")).length;
  return { cluster, leader, release, submit, logged, writes };
}

test("a few concurrent writes are proposed at once, without waiting for each other's commit", async () => {
  const { submit } = await withSlowFollowers();
  expect(await submit(7)).toBe(7);
});

test("under load, writes form one batch that is proposed when the previous ones have committed", async () => {
  const { cluster, leader, release, submit, logged, writes } = await withSlowFollowers();
  await submit(7);
  expect(await submit(20)).toBe(0);
  const { syncs } = leader.disk;
  release();
  for (let turn = 0; turn < 20; turn += 1) await cluster.clock.advance(0);
  expect([logged(), leader.disk.syncs - syncs]).toEqual([27, 1]);
  await cluster.wait(Promise.all(writes));
});

test("a slow commit delays the next batch only briefly", async () => {
  const { cluster, submit, logged } = await withSlowFollowers();
  await submit(20);
  await cluster.clock.advance(9);
  expect(logged()).toBe(7);
  await cluster.clock.advance(2);
  expect(logged()).toBe(20);
});
