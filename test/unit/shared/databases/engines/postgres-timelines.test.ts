import { expect, test } from "vitest";

import { rejoinOf } from "#shared/databases/engines/postgres/rejoin.ts";
import {
  historyFilesOf,
  isPlaceholder,
  parseHistory,
  parseSegmentName,
  positionIn,
  type History,
} from "#shared/databases/engines/postgres/timelines.ts";

/** `historyOf(1, 100, 2, 200, 5)`: timeline 1 until LSN 100, then 2 until 200, then 5. */
function historyOf(...numbers: readonly number[]): History {
  const ancestors = numbers.flatMap((timeline, at) =>
    at % 2 === 0 && at + 1 < numbers.length ? [{ timeline, endLsn: numbers[at + 1] ?? 0 }] : [],
  );
  return { timeline: numbers.at(-1) ?? 0, ancestors };
}

const PRIMARY = { systemId: "7", history: historyOf(1, 100, 2, 200, 5), endLsn: 900, oldestLsn: 150 };

test("a history has a file for every timeline, with placeholders in the gaps", () => {
  const files = historyFilesOf(historyOf(1, 2 ** 32 + 171, 2, 2 ** 33, 4), 5);
  expect(files["00000004.history"]).toBe(
    "1\t1/AB\tno recovery target specified\n\n2\t2/0\tno recovery target specified\n",
  );
  const histories = Object.values(files).map((text, at) => parseHistory(at + 2, text));
  expect(histories.map(isPlaceholder)).toEqual([false, true, false, true]);
  expect(histories[0]).toEqual(historyOf(1, 2 ** 32 + 171, 2));
});

test("a segment's name gives its timeline and start", () => {
  expect(parseSegmentName("0000000A00000001000000FF")).toEqual({ timeline: 10, lsn: 2 ** 33 - 2 ** 24 });
  expect(parseSegmentName("0000000A00000001000000FF.partial")).toBeNull();
});

test("a position belongs to a timeline only once there is WAL of it", () => {
  expect([200, 201].map((lsn) => positionIn(PRIMARY.history, lsn))).toEqual(["2:200", "5:201"]);
});

test.each([
  ["lags", historyOf(1, 100, 2, 200, 5), 300, { type: "follow" }],
  ["ends at the fork", historyOf(1, 100, 2), 200, { type: "follow" }],
  ["is past the fork", historyOf(1, 100, 2), 201, { type: "rewind", forkLsn: 200 }],
  [
    "is on a dead timeline that forked earlier",
    historyOf(1, 100, 2, 180, 3),
    190,
    { type: "rewind", forkLsn: 180 },
  ],
  [
    "is on a dead timeline that forked later",
    historyOf(1, 100, 2, 250, 4),
    300,
    { type: "rewind", forkLsn: 200 },
  ],
  ["needs WAL that is gone", historyOf(1, 100, 2), 149, { type: "resync" }],
  ["forked before the oldest WAL", historyOf(1, 100, 2, 120, 3), 800, { type: "resync" }],
  ["is on a later timeline", historyOf(1, 100, 2, 200, 5, 300, 6), 400, { type: "resync" }],
  ["has another timeline of the same number", historyOf(1, 100, 2, 190, 5), 195, { type: "resync" }],
])("a replica that %s", (_, history, endLsn, expected) => {
  expect(rejoinOf({ systemId: "7", history, endLsn, target: history.timeline }, PRIMARY)).toMatchObject(
    expected,
  );
});

test("a replica that aims at a dead timeline is set back on the primary's", () => {
  const replica = { systemId: "7", history: historyOf(1, 100, 2), endLsn: 170, target: 3 };
  expect(rejoinOf(replica, PRIMARY)).toEqual({ type: "rewind", forkLsn: 170 });
  expect(rejoinOf({ ...replica, systemId: "8" }, PRIMARY).type).toBe("resync");
});
