import { expect, test } from "vitest";

import { backupCovering, logTargetOf, replayOf, restorableSpans } from "#shared/databases/restore-moments.ts";
import { backupToRestore } from "#shared/registry/queries/usable-backups.ts";

const state = { cluster: { id: "aaaaaaaaaa" }, members: new Map() } as unknown as Parameters<
  typeof restorableSpans
>[0];

function backup(fromS: number, untilS: number, tags = "aaaaaaaaaa") {
  const span = { head: `head-${untilS}`, untilMs: untilS * 1000 };
  return { id: `1970-01-01T0000${fromS}Z-h-n.${tags}`, host: "h", node: "n", at: fromS * 1000, span };
}

const [OLD, NEXT, AFTER_GAP] = [backup(10, 21), backup(20, 30), backup(40, 50)];
const OF_DRILL = backup(29, 45, "aaaaaaaaaa.bbbbbbbbbb");
const ALL = [AFTER_GAP, OF_DRILL, OLD, NEXT, { ...backup(31, 39), problem: "lacks its file x" }];

test("spans that meet are one, and neither a drill nor a damaged backup closes a gap", () => {
  expect(restorableSpans(state, ALL)).toEqual([
    { fromMs: 10_000, untilMs: 30_000 },
    { fromMs: 40_000, untilMs: 50_000 },
  ]);
});

test.each([
  [10_000, OLD],
  [19_999, OLD],
  [20_500, NEXT],
  [30_000, NEXT],
  [42_000, AFTER_GAP],
])("the time %d is restored from the last backup before it", (atMs, { id }) => {
  expect(backupCovering(state, ALL, atMs).id).toBe(id);
});

test.each([9999, 30_001, 35_000, 50_001])("the time %d is refused with the spans", (atMs) => {
  expect(() => backupCovering(state, ALL, atMs)).toThrow(/00:00:10Z to \S+00:00:30Z, and from \S+00:00:40Z/);
});

test("the latest moment is in the log that reaches furthest", () => {
  expect(backupToRestore(state, [NEXT, backup(10, 35)]).backup?.at).toBe(10_000);
});

test("a named backup is replayed only on request, and only within its span", () => {
  expect(logTargetOf(OLD)).toEqual({});
  expect(logTargetOf(OLD, "latest")).toEqual({ log: { head: "head-21" } });
  expect(logTargetOf({ at: 0 }, "latest")).toEqual({});
  expect(() => logTargetOf(OLD, 22_000)).toThrow("cover only");
  expect(() => logTargetOf({ at: 0 }, 0)).toThrow("no continuous archive");
});

test("a replay stops at a time only where a later commit is certain", () => {
  const files = [{ name: "segment", bytes: 1, sha256: "" }];
  const batches = [
    { at: 10, files },
    { at: 10, files },
    { at: 20, files },
    { at: 30, files: [] },
    { at: 40, files },
  ];
  expect(replayOf(batches, 11)).toEqual({ batches: batches.slice(0, 3), stopAtMs: 11 });
  expect(replayOf(batches, 25)).toEqual({ batches: batches.slice(0, 4), stopAtMs: null });
  expect(() => replayOf(batches, 41)).toThrow("ends before");
});
