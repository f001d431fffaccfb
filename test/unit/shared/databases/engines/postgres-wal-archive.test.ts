import { expect, test } from "vitest";

import { SEGMENT_BYTES, type History } from "#shared/databases/engines/postgres/timelines.ts";
import { resumeLsnOf, segmentNameIn } from "#shared/databases/engines/postgres/wal-archive.ts";

const FIRST = { timeline: 1, endLsn: 100 };
const SECOND: History = { timeline: 2, ancestors: [FIRST] };
const forkedAt = (segments: number): History => ({
  timeline: 5,
  ancestors: [FIRST, { timeline: 2, endLsn: segments * SEGMENT_BYTES }],
});
const at = (history: History, segments: number, systemId = "1") => ({
  systemId,
  history,
  lsn: segments * SEGMENT_BYTES,
});

test.each([
  [7.5, 6, "000000020000000000000006"],
  [7.5, 7, "000000050000000000000007"],
  [7, 6, "000000020000000000000006"],
  [7, 7, "000000050000000000000007"],
  [7, 258, "000000050000000100000002"],
])("with a fork at segment %d, segment %d is in %s", (fork, segment, name) => {
  expect(segmentNameIn(forkedAt(fork), segment * SEGMENT_BYTES)).toBe(name);
});

test.each([
  ["the same primary", at(SECOND, 9.5), 6],
  ["a successor with all that was archived", at(forkedAt(8.5), 9), 6],
  ["a successor that lacks some of it", at(forkedAt(4.5), 9), 4],
  ["a successor that lacks some of the backup", at(forkedAt(2.5), 9), null],
  ["another database", at(SECOND, 9, "2"), null],
])("where %s continues an archive", (_, primary, segment) => {
  expect(resumeLsnOf(at(SECOND, 3), at(SECOND, 6), primary)).toBe(segment && segment * SEGMENT_BYTES);
});
