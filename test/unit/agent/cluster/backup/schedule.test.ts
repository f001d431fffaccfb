import { setImmediate } from "node:timers/promises";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { packBackup } from "#agent/cluster/backup/serialization.ts";
import { localRegistryBackups } from "#agent/cluster/backup/schedule.ts";
import { BackupScheduler } from "#agent/lib/backup-store/scheduler.ts";
import type { BackupFile } from "#agent/ports/registry-backup.ts";
import type { RegistryStatus } from "#agent/ports/registry.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

const HOUR = 3_600_000;
const MINUTE = 60_000;
const IDENTITY: ClusterIdentity = { clusterId: "cluster-1", incarnation: 1, uid: 1, contacts: [] };

/** In-memory backup store that can be set to fail or hang. */
class MemoryBackups {
  readonly saved: BackupFile[] = [];
  tries = 0;
  confirmedAt = 0;
  failing = false;
  hanging: Promise<void> | null = null;
  readonly #clock: FakeClock;

  constructor(clock: FakeClock) {
    this.#clock = clock;
  }

  async save(state: Readonly<RegistryState>, identity: ClusterIdentity): Promise<BackupFile> {
    this.tries += 1;
    const maker = { host: "h", softwareVersion: "1", at: this.#clock.now() };
    const { head } = await packBackup(state, identity, maker, this.#clock);
    await this.hanging;
    if (this.failing) throw new AppError("path_error", { path: "/x", cause: "no space" });
    const file = { path: `/${head.index}`, head };
    this.saved.push(file);
    return file;
  }

  confirm(): void {
    this.confirmedAt = this.#clock.now();
  }

  async newest(clusterId: string | null): Promise<BackupFile | null> {
    return this.saved.findLast(({ head }) => clusterId === null || head.cluster_id === clusterId) ?? null;
  }
}

let clock: FakeClock;
let backups: MemoryBackups;
let registry: LocalRegistry;
let log: RecordingLog;
let identity: ClusterIdentity | null;
let status: Partial<RegistryStatus>;
let schedulers: BackupScheduler[];

beforeEach(async () => {
  clock = new FakeClock();
  backups = new MemoryBackups(clock);
  registry = new LocalRegistry();
  log = new RecordingLog();
  identity = IDENTITY;
  status = {};
  schedulers = [];
  await registry.submit(makeCluster(), { by: "agent" });
});
afterEach(async () => {
  for (const scheduler of schedulers) await scheduler[Symbol.asyncDispose]();
  expect(clock.timers).toBe(0);
});

async function startScheduler({ intervalMs = 6 * HOUR, random = 0 } = {}): Promise<void> {
  const plan = localRegistryBackups(
    {
      backups,
      registry: { state: registry.state, status: () => ({ ...registry.status(), ...status }) },
      identity: () => identity,
      clock,
      random: () => random,
      log,
    },
    { intervalMs },
  );
  const scheduler = new BackupScheduler({ clock, log }, plan);
  schedulers.push(scheduler);
  scheduler.start();
  await setImmediate();
}

const change = (): Promise<unknown> =>
  registry.submit({ type: "zone.create", name: `zone ${registry.state.index}` }, { by: "agent" });

describe("takes a backup", () => {
  test("soon after the host has become a member, then every interval", async () => {
    identity = null;
    await startScheduler();
    await clock.advance(12 * HOUR);
    expect(backups.tries).toBe(0);
    identity = IDENTITY;
    await clock.advance(MINUTE);
    expect(backups.saved.map(({ head }) => head.index)).toEqual([1]);
    await change();
    await clock.advance(6 * HOUR - MINUTE);
    expect(backups.saved).toHaveLength(1);
    await clock.advance(MINUTE);
    expect(backups.saved.map(({ head }) => head.index)).toEqual([1, 2]);
  });

  test("a minute after a change that a recovery needs", async () => {
    await startScheduler();
    await clock.advance(MINUTE);
    await registry.submit({ type: "member.add", member: makeMember(2) }, { by: "agent" });
    await clock.advance(MINUTE);
    expect(backups.saved.map(({ head }) => head.index)).toEqual([1, 2]);
  });

  test("after a restart, only once the newest backup is an interval old", async () => {
    await backups.save(registry.state, IDENTITY);
    await change();
    clock.jumpWall(4 * HOUR);
    await startScheduler();
    await clock.advance(2 * HOUR - MINUTE);
    expect(backups.saved).toHaveLength(1);
    await clock.advance(2 * MINUTE);
    expect(backups.saved).toHaveLength(2);
  });

  test("promptly if the newest backup is dated in the future", async () => {
    await backups.save(registry.state, IDENTITY);
    await change();
    clock.jumpWall(-10_000 * HOUR);
    await startScheduler();
    await clock.advance(MINUTE);
    expect(backups.saved).toHaveLength(2);
  });

  test("promptly after the cluster id or incarnation changes, even at the same index", async () => {
    await startScheduler();
    await clock.advance(MINUTE);
    identity = { ...IDENTITY, clusterId: "cluster-2" };
    await clock.advance(MINUTE);
    expect(backups.saved.map(({ head }) => head.cluster_id)).toEqual(["cluster-1", "cluster-2"]);
    identity = { ...identity, incarnation: 2 };
    await clock.advance(MINUTE);
    expect(backups.saved.map(({ head }) => head.incarnation)).toEqual([1, 1, 2]);
  });

  test("with jitter between agents", async () => {
    await startScheduler({ random: 0 });
    await startScheduler({ random: 0.99 });
    await clock.advance(MINUTE);
    expect(backups.saved).toHaveLength(2);
    const takenAt = backups.saved.map(({ head }) => head.taken_at_ms);
    expect((takenAt[1] ?? 0) - (takenAt[0] ?? 0)).toBeGreaterThanOrEqual(9000);
    await change();
    await clock.advance(6 * HOUR);
    expect(backups.saved).toHaveLength(3);
    await clock.advance(5 * MINUTE);
    expect(backups.saved).toHaveLength(4);
  });
});

describe("skips the backup", () => {
  test("if nothing changed since the last one", async () => {
    await startScheduler();
    await clock.advance(24 * HOUR);
    expect(backups.tries).toBe(1);
    // The last backup is reconfirmed so that an idle day does not look like missed backups.
    expect(clock.now() - backups.confirmedAt).toBeLessThan(6 * HOUR);
    await change();
    await clock.advance(6 * HOUR);
    expect(backups.tries).toBe(2);
  });

  test("of unchanged state only while the last backup still exists", async () => {
    await startScheduler();
    await clock.advance(MINUTE);
    backups.saved.length = 0;
    await clock.advance(6 * HOUR);
    expect(backups.saved).toHaveLength(1);
    expect(backups.confirmedAt).toBe(0);
  });

  test("while the registry is halted or quarantined, and resumes once it is healthy", async () => {
    for (const unhealthy of [{ quarantined: true }, { halted: "its disk is full" }]) {
      status = unhealthy;
      await startScheduler();
      await clock.advance(7 * HOUR);
      expect(backups.tries).toBe(0);
    }
    status = {};
    await schedulers.pop()?.[Symbol.asyncDispose]();
    await clock.advance(MINUTE);
    expect(backups.tries).toBe(1);
  });

  test("with an interval of 0", async () => {
    await startScheduler({ intervalMs: 0 });
    await clock.advance(100 * HOUR);
    expect(backups.tries).toBe(0);
  });

  test("before the registry has been read", async () => {
    const empty = new LocalRegistry();
    registry.replace(empty.state);
    await startScheduler();
    await clock.advance(7 * HOUR);
    expect(backups.tries).toBe(0);
  });
});

describe("a backup failure", () => {
  test("is logged and retried before the interval ends", async () => {
    backups.failing = true;
    await startScheduler();
    await clock.advance(MINUTE);
    expect(log.matching("a scheduled backup failed")).toHaveLength(1);
    await clock.advance(HOUR);
    expect(backups.tries).toBeGreaterThan(3);
    expect(backups.tries).toBeLessThan(10);
    backups.failing = false;
    await clock.advance(15 * MINUTE);
    const { tries } = backups;
    expect(backups.saved).toHaveLength(1);
    await change();
    await clock.advance(5 * HOUR);
    expect(backups.tries).toBe(tries);
  });

  test("from hung storage is logged, and no second backup starts", async () => {
    const { promise, resolve } = Promise.withResolvers<void>();
    backups.hanging = promise;
    await startScheduler();
    await clock.advance(20 * HOUR);
    expect(backups.tries).toBe(1);
    expect(log.matching("a scheduled backup failed")).toHaveLength(1);
    resolve();
    await clock.advance(MINUTE);
    expect(backups.saved).toHaveLength(1);
    expect(epochMs(backups.saved[0]?.head.taken_at_ms ?? 0)).toBeLessThan(clock.now() - 19 * HOUR);
  });
});

test("logs the location of a former cluster's backups once after the host leaves", async () => {
  await startScheduler();
  await clock.advance(7 * HOUR);
  expect(backups.saved).toHaveLength(1);
  const noticeCount = (): number => log.matching("backups of a former one").length;
  expect(noticeCount()).toBe(0);
  identity = null;
  await clock.advance(HOUR);
  expect(noticeCount()).toBe(1);
});
