import { describe, expect, test } from "vitest";

import { StoreDamaged } from "#agent/ports/cluster-stores.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";

import { RegistryCluster, type Host } from "./registry-cluster-fixture.ts";

const zoneNames = (host: Host): string[] => [...host.replica.state.zones.values()].map(({ name }) => name);

/** Creates a three-voter cluster with one zone, then kills the first two voters. */
async function lastOfThree(): Promise<{ replicas: RegistryCluster; last: Host }> {
  const replicas = await RegistryCluster.form(3);
  await replicas.createZone(replicas.host(1), "before");
  await replicas.settled();
  await replicas.kill(replicas.host(1));
  await replicas.kill(replicas.host(2));
  return { replicas, last: replicas.host(3) };
}

/**
 * Fails the host's disk writes from synced write number `write` until the returned function is called. If `persists` is
 * set, the first failing write still reaches the disk.
 */
function failWritesFrom(host: Host, write: number, persists = false): () => void {
  const { disk } = host;
  const real = disk.write.bind(disk);
  let writes = 0;
  disk.write = async (sync, change) => {
    if (sync) writes += 1;
    if (writes < write) return real(sync, change);
    if (persists && writes === write) await real(sync, change);
    throw new Error("EIO");
  };
  return () => {
    disk.write = real;
  };
}

describe("a host's registry copy", () => {
  test("is null outside a cluster", async () => {
    const replicas = await RegistryCluster.form(1);
    const [host] = replicas.hosts;
    if (host === undefined) throw new Error("no host");
    await replicas.wait(host.replica.forget());
    expect(await host.replica.copy()).toBeNull();
  });

  test("equals the applied state and is independent of it", async () => {
    const replicas = await RegistryCluster.form(3, { snapshotEntries: 5, logTailEntries: 2 });
    for (let i = 0; i < 20; i += 1) await replicas.createZone(replicas.host(1), `zone ${i}`);
    await replicas.settled();
    for (const { replica, n } of replicas.hosts) {
      const copy = await replica.copy();
      expect(copy?.identity).toMatchObject({ clusterId: "c1", uid: n });
      expect(copy && encodeState(copy.state)).toBe(encodeState(replica.state));
      copy?.state.zones.clear();
      expect(replica.state.zones.size).toBe(20);
    }
  });

  // Raft dissertation §3.6.2: this host's ack completed the quorum, but the leader died before announcing the commit.
  test("includes acknowledged entries not yet known locally to be committed", async () => {
    const replicas = await RegistryCluster.form(3);
    const leader = replicas.leader as Host;
    const [left, away] = replicas.hosts.filter((host) => host !== leader) as [Host, Host];
    replicas.mesh.cut([away.peer], [leader.peer, left.peer]);
    let carried = false;
    replicas.mesh.filter = ({ from, to, body }) => {
      if (from !== leader.peer || to !== left.peer) return true;
      const text = JSON.stringify(body);
      if (carried) return false; // Drop later messages, which would announce the commit.
      carried = text.includes("acknowledged");
      return true;
    };
    const { index, result } = await replicas.createZone(leader, "acknowledged");
    expect(result.ok).toBe(true);
    await replicas.kill(leader);
    expect(zoneNames(left)).toEqual([]);
    expect(left.replica.status().commit).toBeLessThan(index);
    const copy = await left.replica.copy();
    expect([...(copy?.state.zones.values() ?? [])].map(({ name }) => name)).toEqual(["acknowledged"]);
    replicas.mesh.filter = null;
    await replicas.recover(left);
    expect(zoneNames(left)).toEqual(["acknowledged"]);
  });

  test("is refused if committed entries are missing", async () => {
    const { last } = await lastOfThree();
    last.disk.visible.entries = last.disk.visible.entries.slice(0, -3);
    await expect(last.replica.copy()).rejects.toBeInstanceOf(StoreDamaged);
  });

  test("is refused if the log has an unknown command", async () => {
    const { last } = await lastOfThree();
    const { entries } = last.disk.visible;
    const at = entries.findLastIndex(({ data }) => data.includes("zone.create"));
    const strange = entries[at];
    if (strange === undefined) throw new Error("no zone was made");
    entries[at] = { ...strange, data: strange.data.replace("zone.create", "zone.paint") };
    await expect(last.replica.copy()).rejects.toThrow("upgrade this agent");
  });
});

describe("a recovery", () => {
  test("turns the last of three voters into a writable cluster with all its data", async () => {
    const { replicas, last } = await lastOfThree();
    const { index: before } = last.replica.state;
    await expect(replicas.createZone(last, "in vain", { timeoutMs: 2000 })).rejects.toThrow();
    await replicas.recover(last);
    const status = last.replica.status();
    expect(status).toMatchObject({ role: "leader", quorum: true, halted: null });
    expect(status.config).toEqual({ voters: [last.peer], outgoing: [], learners: [] });
    const { index, result } = await replicas.createZone(last, "after");
    expect(result.ok).toBe(true);
    expect(index).toBeGreaterThan(before + 1_000_000);
    expect(zoneNames(last)).toEqual(["before", "after"]);
    expect(last.replica.state.cluster).toMatchObject({ incarnation: 2 });
    // The disk holds only the recovery snapshot and later entries, which have a higher term.
    const { snapshot, entries, hardState } = last.disk.durable;
    const { meta } = snapshot ?? { meta: { index: 0, term: Infinity, config: { voters: [] } } };
    expect(meta.config.voters).toEqual([last.peer]);
    expect(entries[0]?.index).toBe(meta.index + 1);
    expect(entries.map(({ term }) => term > meta.term)).toEqual(entries.map(() => true));
    expect(hardState.term).toBeGreaterThan(meta.term);
  });

  test("survives a power cut and keeps commands idempotent", async () => {
    const { replicas, last } = await lastOfThree();
    const identity = await replicas.recover(last);
    await replicas.createZone(last, "one", { key: "k" });
    await replicas.kill(last);
    await replicas.restart(last);
    await replicas.clock.until(() => last.replica.status().quorum, 10_000);
    expect(last.disk.durable.cluster).toEqual(identity);
    expect((await replicas.createZone(last, "one", { key: "k" })).result.ok).toBe(true);
    expect((await replicas.createZone(last, "two")).result.ok).toBe(true);
    expect(zoneNames(last)).toEqual(["before", "one", "two"]);
  });

  test("can be repeated, each time with a new incarnation and a higher index", async () => {
    const { replicas, last } = await lastOfThree();
    await replicas.recover(last);
    const first = (await replicas.createZone(last, "one")).index;
    const again = await replicas.recover(last);
    expect(again.incarnation).toBe(3);
    expect((await replicas.createZone(last, "two")).index).toBeGreaterThan(first + 1_000_000);
    expect(last.replica.state.cluster).toMatchObject({ incarnation: 3 });
    expect(zoneNames(last)).toEqual(["before", "one", "two"]);
  });

  test("lets new members catch up across the index gap and vote", async () => {
    const { replicas, last } = await lastOfThree();
    await replicas.recover(last);
    for (const n of [1, 2]) {
      await replicas.write(last, { type: "member.remove", peer: `peer-${n}` });
    }
    const fourth = await replicas.join();
    const fifth = await replicas.join();
    await replicas.settled();
    expect(replicas.votersOf(last).toSorted()).toEqual(
      [last, fourth, fifth].map(({ peer }) => peer).toSorted(),
    );
    expect(new Set(replicas.registries()).size).toBe(1);
    await replicas.kill(last);
    await replicas.settled();
    expect((await replicas.createZone(fourth, "without it")).result.ok).toBe(true);
  });

  test("refuses the requests that arrive between the two incarnations, which would wait forever", async () => {
    const { replicas, last } = await lastOfThree();
    const { identity, state } = (await last.replica.copy()) ?? expect.unreachable();
    state.index += 10;
    const outcomes: string[] = [];
    const request = (): void => {
      for (const pending of [
        last.replica.readBarrier({ timeoutMs: 1000 }),
        last.replica.submit({ type: "zone.create", name: "between" }, { by: "agent", timeoutMs: 1000 }),
      ])
        pending.catch((error: { kind: string }) => outcomes.push(error.kind));
    };
    await replicas.wait(last.replica.recover({ ...identity, incarnation: 2, lineage: "l" }, state, request));
    expect(outcomes).toEqual(["not_in_cluster", "not_in_cluster"]);
  });

  test("works from another host's copy", async () => {
    const { replicas, last } = await lastOfThree();
    await replicas.restart(replicas.host(1)).catch(() => undefined);
    const copy = await last.replica.copy();
    if (copy === null) throw new Error("nothing is held");
    const other = replicas.host(1);
    await replicas.wait(other.replica.forget());
    expect(await other.replica.copy()).toBeNull();
    const { identity, state } = copy;
    state.index += 10;
    const next = { ...identity, incarnation: 2, lineage: "l", uid: 1 };
    let entered = 0;
    await replicas.wait(other.replica.recover(next, state, () => (entered += 1)));
    expect(entered).toBe(1);
    expect((await replicas.createZone(other, "here")).result.ok).toBe(true);
    expect(zoneNames(other)).toEqual(["before", "here"]);
  });
});

describe("a recovery whose write fails", () => {
  test.each([1, 2])(
    "at write %i of 2 resumes the old incarnation once the disk is healthy",
    async (write) => {
      const { replicas, last } = await lastOfThree();
      const former = encodeState(last.replica.state);
      const repairDisk = failWritesFrom(last, write);
      await expect(replicas.recover(last)).rejects.toThrow("EIO");
      expect(last.replica.status().halted).toContain("is paused because a disk write failed");
      expect(encodeState(last.replica.state)).toBe(former);
      repairDisk();
      await replicas.clock.until(() => last.replica.status().halted === null, 10_000);
      expect(last.disk.durable.cluster?.incarnation).toBe(1);
      expect(last.replica.healthy()).toBe(true);
      await replicas.restart(replicas.host(1));
      await replicas.restart(replicas.host(2));
      await replicas.settled();
      await replicas.createZone(last, "with the others");
      expect(zoneNames(last)).toEqual(["before", "with the others"]);
    },
  );

  test("but reaches the disk takes effect only after a restart", async () => {
    const { replicas, last } = await lastOfThree();
    const repairDisk = failWritesFrom(last, 2, true);
    await expect(replicas.recover(last)).rejects.toThrow("EIO");
    repairDisk();
    await replicas.clock.until(() => !last.replica.healthy(), 10_000);
    expect(last.replica.status().halted).toContain("restart this agent");
    await replicas.clock.advance(10_000);
    expect(last.replica.status()).toMatchObject({ quorum: false });
    await replicas.kill(last);
    await replicas.restart(last);
    await replicas.clock.until(() => last.replica.status().quorum, 10_000);
    expect(last.disk.durable.cluster?.incarnation).toBe(2);
    expect((await replicas.createZone(last, "after")).result.ok).toBe(true);
  });

  test("does not take effect later", async () => {
    const { replicas, last } = await lastOfThree();
    const repairDisk = failWritesFrom(last, 1);
    await expect(replicas.recover(last)).rejects.toThrow("EIO");
    await expect(replicas.recover(last)).rejects.toThrow("EIO");
    repairDisk();
    await replicas.clock.advance(20_000);
    expect(last.disk.durable.cluster?.incarnation).toBe(1);
    expect((await replicas.recover(last)).incarnation).toBe(2);
  });

  test("does not start on a disk known to be damaged", async () => {
    const { replicas, last } = await lastOfThree();
    const copy = await last.replica.copy();
    if (copy === null) throw new Error("nothing is held");
    last.disk.damage = new StoreDamaged("a table is damaged", "move it away");
    await replicas.clock.until(() => last.replica.status().halted !== null, 10_000);
    const next = { ...copy.identity, incarnation: 2, lineage: "l" };
    let entered = 0;
    const recovering = last.replica.recover(next, copy.state, () => (entered += 1));
    await expect(replicas.wait(recovering)).rejects.toThrow("a table is damaged");
    expect(entered).toBe(0);
    expect(last.disk.durable.cluster?.incarnation).toBe(1);
  });

  test("rejects a retry immediately while the stores are being reopened", async () => {
    const { replicas, last } = await lastOfThree();
    const former = failWritesFrom(last, 1);
    await expect(replicas.recover(last)).rejects.toThrow("EIO");
    former();
    let release = (): void => undefined;
    last.disk.beforeWrite = () =>
      new Promise((resolve) => {
        release = resolve;
      });
    await replicas.clock.advance(2000); // The disk monitor is now reopening the stores.
    await expect(replicas.recover(last)).rejects.toMatchObject({ kind: "quorum_lost" });
    last.disk.beforeWrite = () => Promise.resolve();
    release();
    await replicas.clock.until(() => last.replica.status().halted === null, 10_000);
    expect(last.disk.durable.cluster?.incarnation).toBe(1);
  });
});
