import { describe, expect, test } from "vitest";

import { StoreDamaged, WriteFailed } from "#agent/ports/cluster-stores.ts";
import { DiskMonitor, type MonitoredConsensus } from "#agent/cluster/registry/health/disk-monitor.ts";
import { DiskSpace } from "#agent/cluster/registry/health/disk-space-reserve.ts";
import { loadInitialState } from "#agent/cluster/registry/initial-state.ts";
import { isKind } from "#shared/errors/app-error.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMesh } from "#test/support/fakes/fake-mesh.ts";
import { MemoryDisk, openMemoryStores } from "#test/support/fakes/memory-store.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeMember } from "#test/support/registry-log.ts";

import { RegistryCluster, type Host } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

const nameOf = ({ n }: Host): string => makeMember(n).name;

const NO_SPACE = new Error("IO error: /memory/000007.log: No space left on device");
const FULL = { freeBytes: 0, totalBytes: 1e9 };
const HALF_FREE = { freeBytes: 5e8, totalBytes: 1e9 };
/** Disk space below the 5% reserve, but still writable. */
const LOW = { freeBytes: 2e7, totalBytes: 1e9 };

function leaderOf(replicas: RegistryCluster): Host {
  const { leader } = replicas;
  if (leader === null) throw new Error("nobody leads");
  return leader;
}

const followersOf = (replicas: RegistryCluster): Host[] =>
  replicas.hosts.filter(({ peer }) => peer !== replicas.leader?.peer);

/** Blocks all disk writes of the host until the returned function is called. */
function hang(host: Host): () => void {
  const { promise, resolve } = Promise.withResolvers<void>();
  host.disk.beforeWrite = () => promise;
  return () => {
    host.disk.beforeWrite = () => Promise.resolve();
    resolve();
  };
}

function fill(host: Host): void {
  host.disk.broken = NO_SPACE;
  host.disk.space = FULL;
}

function free(host: Host): void {
  host.disk.broken = null;
  host.disk.space = HALF_FREE;
}

async function untilAnotherLeads(replicas: RegistryCluster, old: Host): Promise<void> {
  const others = replicas.hosts.filter((host) => host !== old);
  await replicas.clock.until(() => others.some(({ replica }) => replica.status().role === "leader"), 10_000);
}

const zoneNames = (host: Host): string[] => [...host.replica.state.zones.values()].map(({ name }) => name);

describe("a disk that hangs", () => {
  test("an idle leader steps down within 10 s and later catches up as a follower", async () => {
    const replicas = await RegistryCluster.form(3);
    await replicas.clock.advance(10_000);
    const old = leaderOf(replicas);
    const release = hang(old);
    const others = followersOf(replicas);
    await untilAnotherLeads(replicas, old);
    // The old leader has not processed the election yet: incoming messages wait for its disk.
    await replicas.clock.until(() => old.replica.status().role !== "leader", 2000);
    await replicas.createZone(others[0] as Host, "without it");
    release();
    await replicas.settled();
    expect(zoneNames(old)).toEqual(["without it"]);
    expect(old.log.matching("disk is hung; giving up leadership")).toHaveLength(1);
  });

  test("a leader that cannot transfer leadership stops sending, and the others elect", async () => {
    const replicas = await RegistryCluster.form(3);
    await replicas.clock.advance(10_000);
    replicas.mesh.filter = ({ body }) => !JSON.stringify(body).includes('"timeout_now"');
    const old = leaderOf(replicas);
    const release = hang(old);
    await untilAnotherLeads(replicas, old);
    expect(old.replica.status()).toMatchObject({ leader: null, quorum: false });
    release();
    await replicas.settled();
  });

  test("a single node stops leading, and resumes when the disk responds", async () => {
    const replicas = await RegistryCluster.form(1);
    const [host] = replicas.hosts as [Host];
    await replicas.clock.advance(10_000);
    const release = hang(host);
    await replicas.clock.until(() => host.replica.status().role !== "leader", 10_000);
    expect(host.replica.status()).toMatchObject({ leader: null, quorum: false, halted: null });
    release();
    await replicas.clock.until(() => host.replica.status().role === "leader", 5000);
    await replicas.createZone(host, "again");
  });

  test("a write stuck on the old leader is applied once after the failover", async () => {
    const replicas = await RegistryCluster.form(3);
    const old = leaderOf(replicas);
    const release = hang(old);
    const write = old.replica.submit(
      { type: "zone.create", name: "hung" },
      { by: "admin", timeoutMs: 30_000 },
    );
    await untilAnotherLeads(replicas, old);
    await replicas.clock.advance(3000);
    expect(old.replica.status()).toMatchObject({ role: "follower", leader: null });
    release();
    expect((await replicas.wait(write)).result.ok).toBe(true);
    await replicas.settled();
    expect(zoneNames(old)).toEqual(["hung"]);
  });

  test("does not block shutdown", async () => {
    const replicas = await RegistryCluster.form(1);
    const [host] = replicas.hosts as [Host];
    await replicas.clock.advance(10_000);
    hang(host);
    await replicas.clock.until(() => host.replica.status().role !== "leader", 10_000);
    await replicas.wait(host.replica.stop(), 1000);
  });

  test("only an idle leader probes the disk, every 2 s", async () => {
    const replicas = await RegistryCluster.form(3);
    await replicas.clock.advance(5000);
    const writes = new Map<string, number>();
    for (const host of replicas.hosts) {
      host.disk.beforeWrite = () => {
        writes.set(host.peer, (writes.get(host.peer) ?? 0) + 1);
        return Promise.resolve();
      };
    }
    await replicas.clock.advance(60_000);
    expect(writes).toEqual(new Map([[leaderOf(replicas).peer, 30]]));
  });
});

describe("a disk that is full", () => {
  test("a follower halts, serves its last state, and resumes when space is freed", async () => {
    const replicas = await RegistryCluster.form(3);
    const [victim, other] = followersOf(replicas) as [Host, Host];
    await replicas.createZone(other, "before");
    await replicas.settled();
    const resets: number[] = [];
    victim.replica.onReset((index) => void resets.push(index));
    fill(victim);
    await replicas.createZone(other, "during");
    await replicas.clock.until(() => victim.replica.status().halted !== null);
    expect(victim.replica.status().halted).toContain("is paused because a disk write failed");
    expect(victim.replica.status().halted).toContain("No space left on device");
    const { applied } = victim.replica.status();
    await replicas.clock.advance(1000);
    expect(zoneNames(victim)).toEqual(["before"]);
    await expect(replicas.createZone(victim, "refused")).rejects.toMatchObject({
      kind: "disk_full",
      facts: { host: nameOf(victim), path: "/memory", free_bytes: 0, needed_bytes: 5e7 },
    });
    await replicas.clock.advance(20_000);
    expect(victim.replica.status().ageMs).toBeGreaterThan(19_000);
    await replicas.createZone(other, "later");
    expect(zoneNames(victim)).toEqual(["before"]);

    free(victim);
    let oldest = Number.MAX_SAFE_INTEGER;
    await replicas.clock.until(() => {
      oldest = Math.min(oldest, victim.replica.status().applied);
      return victim.replica.status().halted === null;
    });
    await replicas.settled();
    expect(oldest).toBe(applied); // The applied index never went backwards.
    expect(resets).toEqual([]);
    expect(zoneNames(victim)).toEqual(["before", "during", "later"]);
    await replicas.createZone(victim, "after");
    expect(victim.log.matching("resumed cluster membership")).toHaveLength(1);
  });

  test("the leader fails over without losing or duplicating acknowledged writes", async () => {
    const replicas = await RegistryCluster.form(3);
    const old = leaderOf(replicas);
    const acknowledged: string[] = [];
    const unknown: string[] = [];
    const write = async (host: Host, name: string): Promise<void> => {
      try {
        await host.replica.submit({ type: "zone.create", name }, { by: "admin", timeoutMs: 20_000 });
        acknowledged.push(name);
      } catch (error) {
        if (isKind(error, "outcome_unknown")) unknown.push(name);
        else expect(error).toMatchObject({ kind: "disk_full" });
      }
    };
    const writes: Promise<void>[] = [];
    for (let i = 0; i < 60; i += 1) {
      if (i === 20) fill(old);
      if (i === 40) free(old);
      for (const host of replicas.hosts) writes.push(write(host, `${host.n}-${i}`));
      await replicas.clock.advance(100);
    }
    await replicas.wait(Promise.all(writes));
    await replicas.settled();
    expect(new Set(replicas.registries()).size).toBe(1);
    const present = zoneNames(old);
    expect(acknowledged.filter((name) => !present.includes(name))).toEqual([]);
    expect(new Set(present).size).toBe(present.length);
    expect(present.filter((name) => !acknowledged.includes(name) && !unknown.includes(name))).toEqual([]);
    // The leader announces that it steps down, so writes resume without an election timeout.
    expect(acknowledged.length).toBeGreaterThan(125);
  });

  test("other I/O errors also pause the node but are not reported as disk_full", async () => {
    const replicas = await RegistryCluster.form(3);
    const [victim, other] = followersOf(replicas) as [Host, Host];
    victim.disk.broken = new Error("IO error: /memory/000007.log: Input/output error");
    await replicas.createZone(other, "during");
    await replicas.clock.until(() => victim.replica.status().halted !== null);
    await replicas.clock.advance(10_000);
    expect(victim.replica.status().halted).toContain("Input/output error");
    await expect(replicas.createZone(victim, "refused")).rejects.toMatchObject({ kind: "quorum_lost" });
    const { applied } = victim.replica.status();
    expect(await victim.replica.waitForIndex(applied, { timeoutMs: 1000 })).toBe(applied);
    const release = hang(victim); // Hang the disk while the stores are being reopened.
    await replicas.clock.advance(2000);
    const late = victim.replica.waitForIndex(applied + 5, { timeoutMs: 1000 });
    await expect(replicas.wait(late, 2000)).rejects.toMatchObject({ kind: "quorum_lost" });
    victim.disk.broken = null;
    release();
    await replicas.settled();
    expect(zoneNames(victim)).toEqual(["during"]);
  });

  test("on all nodes: reads continue, writes are rejected, and the cluster recovers", async () => {
    const replicas = await RegistryCluster.form(3);
    await replicas.createZone(replicas.host(1), "kept");
    await replicas.settled();
    for (const host of replicas.hosts) fill(host);
    await replicas.clock.advance(20_000);
    for (const host of replicas.hosts) {
      const kinds = ["disk_full", "quorum_lost", "outcome_unknown"];
      const error = await replicas
        .createZone(host, `no ${host.n}`, { timeoutMs: 5000 })
        .catch((e: unknown) => e);
      expect(kinds).toContain((error as { kind?: string }).kind);
      expect(zoneNames(host)).toEqual(["kept"]);
    }
    for (const host of replicas.hosts) free(host);
    await replicas.settled();
    for (const host of replicas.hosts) await replicas.createZone(host, `yes ${host.n}`);
    await replicas.settled();
    for (const host of replicas.hosts)
      expect(zoneNames(host).toSorted()).toEqual(["kept", "yes 1", "yes 2", "yes 3"]);
  });

  test("treats a log that lost applied entries as damaged instead of rolling back", async () => {
    const stores = openMemoryStores(new MemoryDisk());
    const held = { ...emptyState(), index: 5 };
    await expect(loadInitialState(stores, held)).rejects.toThrow(
      "log entries 1 to 5 were committed and are missing",
    );
  });

  test("an agent without a cluster can write again when space is freed", async () => {
    const replicas = new RegistryCluster();
    const host = await replicas.createCluster();
    await replicas.wait(host.replica.stop());
    fill(host);
    await expect(replicas.wait(host.replica.forget())).rejects.toBeInstanceOf(WriteFailed);
    free(host);
    await replicas.clock.advance(3000);
    await replicas.wait(host.replica.forget());
  });
});

describe("a disk that is almost full", () => {
  test("the leader transfers leadership to a voter with free space", async () => {
    const replicas = await RegistryCluster.form(3);
    const old = leaderOf(replicas);
    const [tight, roomy] = followersOf(replicas) as [Host, Host];
    old.disk.space = LOW;
    tight.disk.space = LOW;
    await replicas.clock.until(() => replicas.leader?.peer === roomy.peer, 15_000);
    await replicas.clock.advance(30_000);
    expect(leaderOf(replicas).peer).toBe(roomy.peer);
    await replicas.createZone(old, "goes on");
  });

  test("the leader rejects all commands while no voter has free space", async () => {
    const replicas = await RegistryCluster.form(3);
    const leader = leaderOf(replicas);
    for (const host of replicas.hosts) host.disk.space = LOW;
    await replicas.clock.advance(5000);
    for (const host of replicas.hosts) {
      await expect(replicas.createZone(host, "refused")).rejects.toMatchObject({
        kind: "disk_full",
        facts: { host: nameOf(leader), free_bytes: LOW.freeBytes, needed_bytes: 5e7 },
      });
    }
    expect(leader.log.matching("the disk is almost full")).toHaveLength(1);
    for (const host of replicas.hosts) host.disk.space = HALF_FREE;
    await replicas.clock.advance(2000);
    await replicas.createZone(leader, "taken");
    expect(zoneNames(leader)).toEqual(["taken"]);
  });
});

describe("damage at rest", () => {
  test("halts the agent within a minute with repair advice, while the others continue", async () => {
    const replicas = await RegistryCluster.form(3);
    const victim = leaderOf(replicas);
    await replicas.createZone(victim, "kept");
    victim.disk.damage = new StoreDamaged("the log entry 3 fails its checksum", "move it away and join anew");
    await replicas.clock.until(() => victim.replica.status().halted !== null, 60_000);
    expect(victim.replica.status().halted).toContain("the log entry 3 fails its checksum; move it away");
    expect(zoneNames(victim)).toEqual(["kept"]);
    const other = replicas.hosts.find(({ peer }) => peer !== victim.peer) as Host;
    await untilAnotherLeads(replicas, victim);
    await replicas.createZone(other, "goes on");
    await expect(replicas.createZone(victim, "refused")).rejects.toMatchObject({ kind: "quorum_lost" });
  });

  test("a small store is scrubbed twice a minute", async () => {
    const replicas = await RegistryCluster.form(1);
    const { disk } = leaderOf(replicas);
    const before = disk.scrubs;
    await replicas.clock.advance(600_000);
    expect(disk.scrubs - before).toBeGreaterThanOrEqual(19);
    expect(disk.scrubs - before).toBeLessThanOrEqual(22);
  });
});

describe("health reported to the watchdog", () => {
  function createFixture(part: Partial<MonitoredConsensus>) {
    const clock = new FakeClock();
    const log = new RecordingLog();
    const memory = new MemoryDisk();
    const { disk } = openMemoryStores(memory);
    const space = new DiskSpace(
      { disk, log, transport: new FakeMesh({ clock }).join("peer-1") },
      { reserveBytes: 0 },
    );
    const consensus: MonitoredConsensus = {
      leads: false,
      waitsMs: 0,
      savedAtMs: 0,
      failure: null,
      status: () => ({ applied: 5, commit: 5, halted: null }),
      otherVoters: () => [],
      transfer: () => Promise.resolve(),
      stepDown: () => undefined,
      fail: () => undefined,
      ...part,
    };
    const watch = new DiskMonitor({
      disk,
      space,
      clock,
      log,
      consensus: () => consensus,
      onDamage: () => undefined,
      resume: () => Promise.resolve(),
    });
    watch.start();
    return { watch, clock, memory };
  }

  test("is healthy while behind but making progress", async () => {
    let applied = 5;
    const { watch, clock } = createFixture({
      status: () => ({ applied: (applied += 1), commit: 900, halted: null }),
    });
    await clock.advance(300_000);
    expect(watch.healthy()).toBe(true);
  });

  test.each<[string, Partial<MonitoredConsensus>]>([
    ["committed entries stay unapplied", { status: () => ({ applied: 5, commit: 6, halted: null }) }],
    ["Raft is blocked on disk", { waitsMs: 60_000 }],
  ])("is unhealthy when %s for a minute", async (_what, part) => {
    const { watch, clock } = createFixture(part);
    await clock.advance(70_000);
    expect(watch.healthy()).toBe(false);
  });

  test("is unhealthy only after a disk probe hangs for a minute", async () => {
    const { watch, clock, memory } = createFixture({ leads: true });
    memory.beforeWrite = () => new Promise(() => undefined);
    await clock.advance(50_000);
    expect(watch.healthy()).toBe(true);
    await clock.advance(20_000);
    expect(watch.healthy()).toBe(false);
  });

  test("stays healthy when halted, so the agent is not restarted", async () => {
    const { watch, clock } = createFixture({
      status: () => ({ applied: 5, commit: 6, halted: "an unknown command" }),
    });
    await clock.advance(300_000);
    expect(watch.healthy()).toBe(true);
  });
});
