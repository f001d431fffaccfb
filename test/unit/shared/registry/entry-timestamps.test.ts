import { expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import { entryTimestamp, medianVoterTime } from "#shared/registry/entry-timestamps.ts";

const NOW = 1_800_000_000_000;
const YEAR_MS = 365 * 24 * 3_600_000;

test.each([
  ["alone", NOW, [], NOW],
  ["ahead of both others", NOW + YEAR_MS, [-YEAR_MS, -YEAR_MS - 20], NOW],
  ["correct, with one of two peers ahead", NOW, [YEAR_MS, 10], NOW + 10],
  ["ahead of its only known peer", NOW + YEAR_MS, [-YEAR_MS], NOW],
  ["correct, with its only known peer behind", NOW, [-YEAR_MS], NOW],
  ["correct, with its only known peer ahead", NOW, [YEAR_MS], NOW],
])("estimates the voters' time at a leader that is %s", (_what, ownMs, offsets, expected) => {
  expect(medianVoterTime(ownMs, offsets, epochMs(NOW - 60_000))).toBe(expected);
});

test("stamps entries with the local time unless it is over 5 s from the voters' time", () => {
  expect(entryTimestamp(epochMs(NOW + 5000), NOW)).toBe(NOW + 5000);
  expect(entryTimestamp(epochMs(NOW + 5001), NOW + 0.4)).toBe(NOW);
  expect(entryTimestamp(epochMs(NOW - 5001), NOW)).toBe(NOW);
});
