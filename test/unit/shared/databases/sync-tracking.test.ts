import { expect, test } from "vitest";

import { syncStatusOf } from "#shared/databases/sync-status.ts";
import {
  recentRestarts,
  trackAttempts,
  trackBuffers,
  type ReplicaBuffers,
  type SyncAttempts,
} from "#shared/databases/sync-tracking.ts";
import type { EngineReport, SyncProgress } from "#shared/model/engine-status.ts";

const receiving = (bytes: number): SyncProgress => ({ phase: "receiving", bytes, totalBytes: null });
const loading = (bytes: number): SyncProgress => ({ phase: "loading", bytes, totalBytes: 200 });
const idle = (seconds: number) => Array.from({ length: seconds }, () => null);

test.each([
  ["succeeds", [null, receiving(0), receiving(0), receiving(9), loading(1), loading(5), null], 0],
  ["goes backwards", [receiving(9), receiving(2), loading(1), receiving(5)], 2],
  ["is between attempts", [receiving(1), null, receiving(5), null], 1],
  ["has succeeded in the end", [receiving(9), receiving(2), ...idle(11)], 0],
  ["follows long after another", [receiving(9), receiving(2), ...idle(61), receiving(1)], 0],
])("counts the restarts of a sync that %s", (_how, polls, restarts) => {
  const last = polls.reduce<SyncAttempts | null>(
    (before, one, i) => trackAttempts(before, one, i * 1000),
    null,
  );
  expect(recentRestarts(last, polls.length * 1000)).toBe(restarts);
});

// Each poll is the offset, the number of full syncs and the replicas' offsets. The limit is 100.
test.each([
  ["a sync restarts beyond the limit", "500 0, 510 1 0, 590 1 0, 620 2 0, 630 2 0", true],
  ["a sync restarts within the limit", "500 0, 510 1 0, 540 1 0, 550 2 0, 560 2 0, 610 3 0", false],
  ["a lagging replica is dropped", "590 0 590 500, 610 0 610, 620 0 620", true],
  ["a current replica leaves", "590 0 590 590, 610 0 610", false],
  ["the dropped replica has synced", "590 0 500, 610 1 0, 620 1 620", false],
  ["the dropped replica never returns", `590 0 500${", 610 0".repeat(62)}`, false],
])("decides whether to blame the buffer limit if %s", (_how, polls, isBlamed) => {
  const last = polls.split(", ").reduce<ReplicaBuffers | null>((before, poll, i) => {
    const [offset = 0, fullSyncs = 0, ...acknowledged] = poll.split(" ").map(Number);
    return trackBuffers(before, { atMs: i * 1000, offset, fullSyncs, acknowledged }, 100);
  }, null);
  expect(last?.overflow !== null).toBe(isBlamed);
});

const UP = { uuid: "a", address: null, state: "up", lagS: 0, error: null };
const DOWN = { ...UP, lagS: null, error: "down" };
const reportOf = (fields: object) => ({ configured: true, ...fields }) as EngineReport;

test.each([
  [{}, UP, undefined],
  [{}, DOWN, undefined],
  [{ syncRestarts: 2 }, UP, undefined],
  [{ sync: receiving(2048), syncRestarts: 2 }, DOWN, "syncing, 2.0 KiB so far, attempt 3"],
  [{ sync: loading(50), isSyncPaused: true }, DOWN, "loading, 25% of 200 B"],
  [{ history: [] }, undefined, "loading"],
  [{}, { ...UP, state: "down", lagS: null }, "syncing"],
  [{ lacksAof: true }, UP, "writing its append-only file"],
  [{ isSyncPaused: true }, DOWN, "sync paused"],
])("summarizes the report %j", (fields, link, summary) => {
  expect(syncStatusOf(reportOf({ ...fields, replication: link ? [link] : [] }), link, null)?.summary).toBe(
    summary,
  );
});
