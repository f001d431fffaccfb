import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { describe, expect, onTestFinished, test, vi } from "vitest";

import { ReplicaSetBackups } from "#agent/databases/backups/replica-set-backups.ts";
import { completeManifest, type BackupStore } from "#agent/lib/backup-store/store-interface.ts";
import { DRIVERS } from "#agent/databases/engines/supported-engines.ts";
import { newBackupId } from "#shared/registry/queries/backup-ids.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { permissiveLocator } from "#test/support/database-path-locator.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;
/** The tests give all times relative to this one. */
const START = Date.UTC(2026, 5, 1);
const REPORT = { position: '{"1":9}', history: ["x"], replication: [] } as unknown as EngineReport;

/** Backs up the primary "a" to a store in memory, with a retention of seven days. */
async function setUp({
  intervalMs = DAY,
  nodes = ["a"],
  capacity = Infinity,
  options = {},
  report = REPORT,
} = {}) {
  const directory = await mkdtemp(join(tmpdir(), "muster-schedule-"));
  onTestFinished(() => rm(directory, { recursive: true }));
  await writeFile(join(directory, "1.snap"), "x");
  // Verifying a dump needs the engine's binary.
  const verify = vi.spyOn(DRIVERS.tarantool, "verifyDump").mockResolvedValue();
  onTestFinished(() => verify.mockRestore());
  const registry = withReplicaSet(nodes);
  registry.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
  const clock = new FakeClock(START);

  const stored = new Map<string, DatabaseBackup>();
  const store: BackupStore<DatabaseBackup> = {
    listIds: async () => [],
    location: "memory",
    list: async () => [...stored.values()],
    save: async ({ manifest }) => {
      const backup = completeManifest<DatabaseBackup>(manifest, [{ name: "1.snap", bytes: 1, sha256: "" }]);
      stored.set(backup.id, backup);
      return backup;
    },
    remove: async (id) => void stored.delete(id),
    // Each backup takes one byte.
    missingBytesFor: async (bytes) => Math.max(0, stored.size + bytes - capacity),
    sweep: async () => {},
    readChunk: () => expect.unreachable(),
  };
  const dump = { directory, files: ["1.snap"], position: "{}", version: "2.11.0", memoryBytes: 1 };
  const source = {
    uuid: "a",
    name: "a",
    kind: "tarantool",
    locate: permissiveLocator,
    managed: true,
    agentDir: directory,
    workDir: directory,
    engine: { report: async () => REPORT, dump: async () => dump, releaseDump: async () => {} },
  } as const;
  /** What the hosts of the other nodes report of their own backups. */
  const remote: { ownMs: number | null } = { ownMs: null };
  const statusOf = async () => ({ report, error: null, backup: remote }) as EngineStatus;
  const deps = { registry, self: "peer-1", clock, log: new RecordingLog(), store, statusOf };
  const scheduler = new ReplicaSetBackups(deps, [source], { intervalMs, keepMs: 7 * DAY, ...options });
  onTestFinished(() => scheduler[Symbol.asyncDispose]());

  const storedTimes = () => [...stored.values()].map(({ at }) => at - START);
  return {
    clock,
    engine: source.engine,
    status: () => scheduler.backupStatusOf("a"),
    verify,
    remote,
    storedTimes,
    addBackup: (time: number, { replicaset = SET, isForeign = false } = {}): void => {
      const origin = { at: START + time, host: "host-1", node: "a" };
      const state = isForeign ? { ...registry.state, cluster: { id: "foreign" } as never } : registry.state;
      const id = newBackupId(state, origin, new Set());
      stored.set(id, { ...origin, id, replicaset, bytes: 1, job: null } as DatabaseBackup);
    },
    backUpNow: () => scheduler.take("a", null, new AbortController().signal),
    /** Jumps to each time in turn, and waits there until the scheduler is idle. */
    runAt: async (...times: readonly number[]): Promise<void> => {
      for (const time of times) {
        using sleep = vi.spyOn(clock, "sleep");
        clock.advanceSync(time - clock.monotonicMs());
        scheduler.start();
        await vi.waitUntil(() => sleep.mock.calls.some(([ms]) => ms <= MINUTE), {
          interval: 1,
          timeout: 60_000,
        });
      }
    },
  };
}

const OTHER_OWNERS = [
  ["database", { replicaset: "other" }],
  ["cluster", { isForeign: true }],
] as const;

describe("the schedule", () => {
  test.each([1, 24])("takes a backup at once, and then every %i h", async (hours) => {
    const intervalMs = hours * HOUR;
    const { runAt, storedTimes } = await setUp({ intervalMs });
    await runAt(0, intervalMs - MINUTE, intervalMs, 2 * intervalMs - MINUTE, 2 * intervalMs);
    expect(storedTimes()).toEqual([0, intervalMs, 2 * intervalMs]);
  });

  test("is off with an interval of 0", async () => {
    const { runAt, storedTimes } = await setUp({ intervalMs: 0 });
    await runAt(0, 30 * DAY);
    expect(storedTimes()).toEqual([]);
  });

  test.each([{ refusal: "disabled" }, { isProvisional: true }])(
    "neither takes nor expires backups with %j",
    async (options) => {
      const { runAt, storedTimes, addBackup } = await setUp({ options });
      for (const days of [30, 20]) addBackup(-days * DAY);
      await runAt(0, DAY);
      expect(storedTimes()).toEqual([-30 * DAY, -20 * DAY]);
    },
  );

  test("continues from the newest stored backup after a restart", async () => {
    const { runAt, storedTimes, addBackup } = await setUp();
    addBackup(-44 * HOUR);
    addBackup(-20 * HOUR);
    await runAt(0, 4 * HOUR - MINUTE, 4 * HOUR);
    expect(storedTimes()).toEqual([-44 * HOUR, -20 * HOUR, 4 * HOUR]);
  });

  test.each(OTHER_OWNERS)("ignores a recent backup of another %s", async (_, owner) => {
    const { runAt, storedTimes, addBackup } = await setUp();
    addBackup(-HOUR, owner);
    await runAt(0);
    expect(storedTimes()).toEqual([-HOUR, 0]);
  });

  test.each([
    ["loading", { history: [] }],
    ["syncing", { replication: [{ state: "down", error: null }] }],
  ])("leaves a replica that is %s alone, but reports its host's backups", async (_, state) => {
    const report = { ...REPORT, ...state } as EngineReport;
    const { runAt, storedTimes, addBackup, status } = await setUp({ report });
    addBackup(-2 * DAY);
    await runAt(0);
    expect([storedTimes(), status()?.ownMs]).toEqual([[-2 * DAY], START - 2 * DAY]);
  });

  test("retries a failed backup after 15 minutes", async () => {
    const { runAt, storedTimes, verify } = await setUp();
    verify.mockRejectedValueOnce(new Error("damaged"));
    await runAt(0, 14 * MINUTE, 15 * MINUTE);
    expect(storedTimes()).toEqual([15 * MINUTE]);
  });

  test("falls back to the primary when the replica's backup is 15 minutes overdue", async () => {
    const { runAt, storedTimes, remote } = await setUp({ nodes: ["a", "b"] });
    remote.ownMs = START;
    await runAt(0, DAY + 14 * MINUTE, DAY + 15 * MINUTE);
    expect(storedTimes()).toEqual([DAY + 15 * MINUTE]);
  });
});

describe("retention", () => {
  test("deletes backups older than seven days", async () => {
    const { backUpNow, storedTimes, addBackup } = await setUp();
    for (const time of [-7 * DAY - MINUTE, -7 * DAY, -DAY]) addBackup(time);
    await backUpNow();
    expect(storedTimes()).toEqual([-7 * DAY, -DAY, 0]);
  });

  test.each(OTHER_OWNERS)("keeps the expired backups of another %s", async (_, owner) => {
    const { backUpNow, storedTimes, addBackup } = await setUp();
    addBackup(-30 * DAY, owner);
    addBackup(-20 * DAY, owner);
    addBackup(-10 * DAY);
    await backUpNow();
    expect(storedTimes()).toEqual([-30 * DAY, -20 * DAY, 0]);
  });

  test.each(OTHER_OWNERS)("frees space without deleting a backup of another %s", async (_, owner) => {
    const { backUpNow, storedTimes, addBackup } = await setUp({ capacity: 4 });
    addBackup(-4 * DAY, owner);
    for (const time of [-3 * DAY, -2 * DAY, -DAY]) addBackup(time);
    await backUpNow();
    expect(storedTimes()).toEqual([-4 * DAY, -2 * DAY, -DAY, 0]);
  });

  test("keeps the only backup, even if it has expired and the store is full", async () => {
    const { backUpNow, storedTimes, addBackup } = await setUp({ capacity: 1 });
    addBackup(-30 * DAY);
    await expect(backUpNow()).rejects.toThrow("free space");
    expect(storedTimes()).toEqual([-30 * DAY]);
  });
});

test.each([
  ["outlasts a short stall", 3, "opened"],
  ["fails if the database stays unresponsive", Infinity, "timed out"],
])("a dump %s, and is released before and after", async (_, timeouts, expected) => {
  const { backUpNow, engine, clock } = await setUp();
  const dump = await engine.dump();
  const calls: string[] = [];
  vi.spyOn(engine, "releaseDump").mockImplementation(async () => void calls.push("release"));
  vi.spyOn(engine, "dump").mockImplementation(async () => {
    if (calls.push("dump") > timeouts) return dump;
    setImmediate(() => clock.advanceSync(5000));
    throw new EngineUnreachable("timed out");
  });
  expect(await backUpNow().then(({ checked }) => checked, String)).toContain(expected);
  expect(calls.join()).toMatch(/^release(,dump)+,release$/);
});
