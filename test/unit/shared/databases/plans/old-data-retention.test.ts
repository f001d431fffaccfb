import { expect, test } from "vitest";

import { retainedDataToRemove } from "#shared/databases/plans/old-data-retention.ts";

const DAY = 86_400_000;
const NOW = 100 * DAY;

/** Creates retained data copies of 10 bytes each, with the given ages in days. */
const aged = (...days: number[]) => days.map((age) => ({ name: `${age}`, atMs: NOW - age * DAY, bytes: 10 }));

test.each<[what: string, ages: number[], lacksBytes: number, gone: string[]]>([
  ["no copies", [], 50, []],
  ["the only one stays, however old", [400], 0, []],
  ["copies under a week old stay", [1, 6], 0, []],
  ["older copies go after a week", [1, 7], 0, ["7"]],
  ["at most three are retained", [1, 2, 3, 4, 5], 0, ["5", "4"]],
  ["frees only the space needed, oldest first", [1, 2, 3], 5, ["3"]],
  ["the newest is evictable after a week", [8], 5, ["8"]],
  ["the newest stays for a week", [6], 5, []],
  ["all but the newest go on a full disk", [1, 2, 3], 500, ["3", "2"]],
  ["the newest stays if older copies free enough", [8, 9], 10, ["9"]],
])("retention of old data copies: %s", (_, ages, lacksBytes, gone) => {
  expect(retainedDataToRemove(aged(...ages), { nowMs: NOW, lacksBytes })).toEqual(gone);
});
