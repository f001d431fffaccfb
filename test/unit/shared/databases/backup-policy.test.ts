import { expect, test } from "vitest";

import {
  backupDelayMs,
  mergeBackupStatuses,
  isBackupLate,
  whyNotRestorable,
  type BackupCandidate,
} from "#shared/databases/backup-policy.ts";
import { backupsToRemove } from "#shared/model/stored-backups.ts";

const MINUTE = 60_000;
const setMember = (node: string, more: Partial<BackupCandidate> = {}): BackupCandidate => {
  return { node, isMaster: false, isHealthy: true, isSpare: false, ...more };
};

test.each<[what: string, replicas: BackupCandidate[], inTurn: string]>([
  [
    "replicas precede the primary",
    [setMember("a", { isMaster: true }), setMember("b"), setMember("c")],
    "b0 c15 a30",
  ],
  ["a spare replica comes first", [setMember("b"), setMember("c", { isSpare: true })], "c0 b15"],
  [
    "an unhealthy replica comes last",
    [setMember("a", { isMaster: true }), setMember("b", { isHealthy: false })],
    "a15 b15",
  ],
  ["a lone primary does not wait", [setMember("a", { isMaster: true })], "a0"],
])("backup order: %s", (_, replicas, inTurn) => {
  const delays = replicas.map(({ node }) => [node, backupDelayMs(replicas, node) / MINUTE] as const);
  const sorted = delays.toSorted((one, other) => one[1] - other[1]);
  expect(sorted.map(([node, minutes]) => `${node}${minutes}`).join(" ")).toBe(inTurn);
  expect(backupDelayMs(replicas, "stranger")).toBe(Infinity);
});

test("a backup is overdue after two intervals, and never without a schedule", () => {
  const late = (nowMs: number, newestMs: number | null, intervalMs = 10) =>
    isBackupLate(nowMs, { newestMs, sinceMs: 100, intervalMs });
  expect([late(120, null), late(121, null), late(150, 130), late(151, 130)]).toEqual([
    false,
    true,
    false,
    true,
  ]);
  expect(late(10_000, null, 0)).toBe(false);
});

test("a missing first backup is overdue within hours", () => {
  const late = (hours: number, newestMs: number | null) =>
    isBackupLate(hours * 60 * MINUTE, { newestMs, sinceMs: 0, intervalMs: 24 * 60 * MINUTE });
  expect([late(3, null), late(4, null), late(48, 0), late(49, 0)]).toEqual([false, true, false, true]);
});

const backupReport = (
  newestMs: number | null,
  isLate = false,
  failure: { error: string; failedMs?: number } | null = null,
) => {
  return { newestMs, ownMs: null, isLate, error: null, ...failure };
};
test.each<[what: string, of: Parameters<typeof mergeBackupStatuses>[0], is: object | null]>([
  ["no reports", [], null],
  ["one host has a newer backup", [backupReport(5, true), backupReport(9)], { newestMs: 9, isAlarm: false }],
  ["only old backups", [backupReport(5, true), backupReport(null, true)], { newestMs: 5, isAlarm: true }],
  [
    "a failure after a recent backup",
    [backupReport(5), backupReport(5, false, { error: "no room", failedMs: 7 })],
    { newestMs: 5, failedMs: 7, error: "no room", isAlarm: true },
  ],
  [
    "another host succeeded after a failure",
    [backupReport(9), backupReport(5, false, { error: "no room", failedMs: 7 })],
    { newestMs: 9, failedMs: null, error: null, isAlarm: false },
  ],
])("backup status of a replica set: %s", (_, of, is) => {
  if (is === null) expect(mergeBackupStatuses(of)).toBeNull();
  else expect(mergeBackupStatuses(of)).toMatchObject(is);
});

test.each<[what: string, beforeMs: number, lacksBytes: number, removed: string[]]>([
  ["nothing is old", 0, 0, []],
  ["old backups are removed", 3, 0, ["1", "2"]],
  ["the newest stays, however old", 100, 0, ["1", "2", "3"]],
  ["the oldest go to free space", 0, 15, ["1", "2"]],
  ["the newest stays on a full disk", 0, 1000, ["1", "2", "3"]],
])("backup retention: %s", (_, beforeMs, lacksBytes, removed) => {
  const backups = [3, 1, 4, 2].map((at) => ({ id: String(at), at, bytes: 10 }));
  expect(backupsToRemove(backups, { beforeMs, lacksBytes })).toEqual(removed);
});

const MIB = 2 ** 20;
test.each<[what: string, target: Partial<Parameters<typeof whyNotRestorable>[1]>, why: string | null]>([
  ["same version", {}, null],
  ["newer version", { release: { version: "7.2.1" } }, null],
  ["not running", { release: null }, null],
  ["another engine", { engine: "tarantool" }, "this database runs tarantool"],
  ["older version", { release: { version: "6.2.19" } }, "runs Redis 6.2; upgrade the database first"],
  [
    "too little memory",
    { cfg: { maxmemory: "99mb" } },
    "100 MiB of memory, but maxmemory limits this database to 99 MiB",
  ],
  ["enough memory", { cfg: { maxmemory: 100 * MIB } }, null],
  ["no memory limit", { cfg: { maxmemory: 0 } }, null],
])("compatibility of a Redis 7.0 backup with a restore target: %s", (_, target, why) => {
  const backup = { engine: "redis", engineVersion: "7.0.15", memoryBytes: 100 * MIB } as const;
  const found = whyNotRestorable(backup, {
    engine: "redis",
    release: { version: "7.0.2" },
    cfg: {},
    ...target,
  });
  if (why === null) expect(found).toBeNull();
  else expect(found).toContain(why);
});

test.each([
  [{ engineVersion: "8.8.0", product: "redis" }, { version: "9.1.0", product: "valkey" }, false],
  [{ engineVersion: "8.1.0", product: "valkey" }, { version: "7.2.4", product: "redis" }, true],
  [{ engineVersion: "9.0.0" }, { version: "9.1.0", product: "valkey" }, true],
] as const)("a backup from %j restores to %j: %s", (origin, release, restores) => {
  const why = whyNotRestorable(
    { engine: "redis", memoryBytes: 1, ...origin },
    { engine: "redis", release, cfg: {} },
  );
  expect(why === null).toBe(restores);
});

test("assumes 256 MiB for Tarantool unless memtx_memory is set", () => {
  const backup = {
    engine: "tarantool",
    engineVersion: "2.6.0-0-g47aa4e01e",
    memoryBytes: 300 * MIB,
  } as const;
  const target = { engine: "tarantool", release: null } as const;
  expect(whyNotRestorable(backup, { ...target, cfg: {} })).toContain("memtx_memory");
  expect(whyNotRestorable(backup, { ...target, cfg: { memtx_memory: 512 * MIB } })).toBeNull();
});
