import { expect, test } from "vitest";

import { retainedDataToRemove } from "#shared/databases/plans/old-data-retention.ts";

const DAY = 86_400_000;
const NOW = 100 * DAY;

/** Creates retained data copies of 10 bytes each, with the given ages in days. */
const aged = (...days: number[]) => days.map((age) => ({ name: `${age}`, atMs: NOW - age * DAY, bytes: 10 }));

test.each<[what: string, ages: number[], lacksBytes: number, gone: string[]]>([
  ["there is none", [], 50, []],
  ["the only one stays, however old", [400], 0, []],
  ["a younger one stays beside the newest", [1, 6], 0, []],
  ["an older one goes after a week", [1, 7], 0, ["7"]],
  ["no more than so many are kept", [1, 2, 3, 4, 5], 0, ["5", "4"]],
  ["room is made by the oldest first, and by no more than it takes", [1, 2, 3], 5, ["3"]],
  ["the newest makes room after a week", [8], 5, ["8"]],
  ["and never before", [6], 5, []],
  ["all older ones go when that is not enough", [1, 2, 3], 500, ["3", "2"]],
  ["the newest stays when the older ones are enough", [8, 9], 10, ["9"]],
])("retention of old data copies: %s", (_, ages, lacksBytes, gone) => {
  expect(retainedDataToRemove(aged(...ages), { nowMs: NOW, lacksBytes })).toEqual(gone);
});
