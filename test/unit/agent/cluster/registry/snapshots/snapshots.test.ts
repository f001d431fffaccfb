import { describe, expect, test } from "vitest";

import { encodeState } from "#shared/registry/snapshot-codec.ts";

import { RegistryCluster, type Host } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

/** Thresholds low enough that a few dozen writes trigger a snapshot and log compaction. */
const FREQUENT_SNAPSHOTS = { snapshotEntries: 20, logTailEntries: 5 };

async function zones(replicas: RegistryCluster, host: Host, from: number, to: number): Promise<void> {
  const all: Promise<unknown>[] = [];
  for (let n = from; n <= to; n += 1) {
    all.push(host.replica.submit({ type: "zone.create", name: `z${n}` }, { by: "admin" }));
    if (n % 10 === 0) await replicas.wait(Promise.all(all.splice(0)));
  }
  await replicas.wait(Promise.all(all));
}

const statesMatch = (replicas: RegistryCluster): boolean => new Set(replicas.registries()).size === 1;

describe("snapshots", () => {
  test("are taken as the log grows, and the log is compacted", async () => {
    const replicas = await RegistryCluster.form(1, FREQUENT_SNAPSHOTS);
    const host = replicas.host(1);
    await zones(replicas, host, 1, 100);
    await replicas.clock.advance(200);
    const { snapshot, entries } = host.disk.visible;
    expect(snapshot?.meta.index).toBeGreaterThan(60);
    expect(entries.length).toBeLessThan(60);
    expect(entries[0]?.index).toBeLessThanOrEqual((snapshot?.meta.index ?? 0) + 1);
  });

  test("a restart from snapshot and log gives the same registry", async () => {
    const replicas = await RegistryCluster.form(3, FREQUENT_SNAPSHOTS);
    await zones(replicas, replicas.host(1), 1, 60);
    await replicas.settled();
    const before = replicas.registries()[0];
    for (const host of replicas.hosts) await replicas.kill(host);
    for (const host of replicas.hosts) await replicas.restart(host);
    // A newly elected leader does not yet have its predecessor's commit index.
    await replicas.wait(replicas.host(1).replica.readBarrier({ timeoutMs: 10_000 }));
    await replicas.settled();
    for (const { replica } of replicas.hosts) {
      const { members, zones } = replica.state;
      expect([members.size, zones.size]).toEqual([3, 60]);
    }
    expect(statesMatch(replicas)).toBe(true);
    expect(before).toBeDefined();
  });

  test("a large state is not snapshotted again after every few entries", async () => {
    const replicas = await RegistryCluster.form(1, FREQUENT_SNAPSHOTS);
    const host = replicas.host(1);
    const bulk = { padding: "x".repeat(50_000) };
    const node = { zone_id: 1, uri: "redis://x", cfg: bulk };
    await zones(replicas, host, 1, 1);
    for (let n = 1; n <= 20; n += 1) {
      await replicas.write(host, { type: "node.register", uuid: `uuid-${n}`, ...node });
    }
    await zones(replicas, host, 2, 40);
    await replicas.clock.advance(200);
    const taken = host.log.matching("took a snapshot").length;
    await zones(replicas, host, 41, 200); // Many entries, but few bytes relative to the state size.
    await replicas.clock.advance(200);
    expect(host.log.matching("took a snapshot").length - taken).toBeLessThanOrEqual(1);
  });

  test("a voter that is too far behind installs the leader's snapshot", async () => {
    const replicas = await RegistryCluster.form(3, FREQUENT_SNAPSHOTS);
    const away = replicas.hosts.find(({ peer }) => peer !== replicas.leader?.peer);
    if (away === undefined) throw new Error("no follower");
    await replicas.kill(away);
    await zones(replicas, replicas.anyUp(), 1, 80);
    await replicas.restart(away);
    const resets: number[] = [];
    away.replica.onReset((index) => resets.push(index));
    await replicas.settled();
    expect(away.log.matching("installed a snapshot").length).toBeGreaterThan(0);
    expect(resets.length).toBeGreaterThan(0);
    expect(statesMatch(replicas)).toBe(true);
    await zones(replicas, away, 81, 90);
    await replicas.settled();
    expect(statesMatch(replicas)).toBe(true);
  });

  test("a new member and a lagging learner install a snapshot", async () => {
    const replicas = await RegistryCluster.form(4, FREQUENT_SNAPSHOTS);
    const learner = replicas.host(4);
    expect(learner.replica.status().role).toBe("learner");
    await replicas.kill(learner);
    await zones(replicas, replicas.host(1), 1, 80);
    await replicas.restart(learner);
    await replicas.settled();
    expect(learner.log.matching("installed a snapshot").length).toBeGreaterThan(0);
    const newcomer = await replicas.join();
    await replicas.settled();
    expect(newcomer.log.matching("installed a snapshot").length).toBeGreaterThan(0);
    expect(statesMatch(replicas)).toBe(true);
  });

  test("a corrupt snapshot is rejected and the next valid one is installed", async () => {
    const replicas = await RegistryCluster.form(4, FREQUENT_SNAPSHOTS);
    const learner = replicas.host(4);
    await replicas.kill(learner);
    await zones(replicas, replicas.host(1), 1, 80);
    await replicas.restart(learner);
    let corrupted = 0;
    replicas.mesh.filter = (passing) => {
      const { body } = passing;
      const isChunk =
        passing.to === learner.peer && typeof body === "object" && body !== null && "sha256" in body;
      if (!isChunk || corrupted >= 3) return true;
      corrupted += 1;
      Object.assign(body, { sha256: "0".repeat(64) });
      return true;
    };
    await replicas.settled();
    expect(corrupted).toBe(3);
    expect(statesMatch(replicas)).toBe(true);
  });

  test("a pending write resolves when its entry arrives in a snapshot", async () => {
    const replicas = await RegistryCluster.form(4, FREQUENT_SNAPSHOTS);
    const learner = replicas.host(4);
    await replicas.settled();
    // The learner receives only the leader's acceptance of its write until the log has been compacted.
    replicas.mesh.filter = ({ to, body }) =>
      to !== learner.peer || (typeof body === "object" && body !== null && "ok" in body);
    const writing = learner.replica.submit(
      { type: "zone.create", name: "mine" },
      { by: "admin", timeoutMs: 30_000 },
    );
    await replicas.clock.until(() => replicas.host(1).replica.state.zones.size === 1);
    await zones(replicas, replicas.host(1), 1, 80);
    replicas.mesh.filter = null;
    const { result } = await replicas.wait(writing);
    expect(result.ok).toBe(true);
    expect(learner.log.matching("installed a snapshot").length).toBeGreaterThan(0);
    await replicas.settled();
    expect(encodeState(learner.replica.state)).toBe(replicas.registries()[0]);
  });

  test("a crash between saving a fetched snapshot and clearing the log is repaired at startup", async () => {
    const replicas = await RegistryCluster.form(3, FREQUENT_SNAPSHOTS);
    const away = replicas.hosts.find(({ peer }) => peer !== replicas.leader?.peer);
    if (away === undefined) throw new Error("no follower");
    await replicas.kill(away);
    await zones(replicas, replicas.anyUp(), 1, 80);
    await replicas.clock.advance(200);
    const { snapshot } = replicas.anyUp().disk.durable;
    if (snapshot === null) throw new Error("no snapshot");
    away.disk.visible.snapshot = snapshot; // Store the new snapshot next to the old, much shorter log.
    await replicas.restart(away);
    expect(away.replica.state.index).toBe(snapshot.meta.index);
    await replicas.settled();
    expect(statesMatch(replicas)).toBe(true);
  });
});

describe("damage", () => {
  test("startup fails on a gap between snapshot and log or a lost committed entry", async () => {
    const replicas = await RegistryCluster.form(1, FREQUENT_SNAPSHOTS);
    const host = replicas.host(1);
    await zones(replicas, host, 1, 80);
    await replicas.kill(host);
    const { entries, hardState } = host.disk.visible;
    const last = entries.at(-1)?.index ?? 0;
    host.disk.visible.hardState = { ...hardState, commit: last + 2 };
    await expect(replicas.restart(host)).rejects.toThrow(
      `log entries ${last + 1} to ${last + 2} were committed`,
    );
    host.disk.visible.hardState = hardState;
    host.disk.visible.snapshot = null;
    await expect(replicas.restart(host)).rejects.toThrow(/log entries 1 to \d+ are missing/);
  });
});
