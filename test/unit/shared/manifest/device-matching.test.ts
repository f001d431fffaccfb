import { expect, test } from "vitest";

import { matchDevices } from "#shared/manifest/device-matching.ts";

/** Parses a list such as `root 2`: a name stands for a disk of size 1, and a number for an unnamed disk. */
const disksOf = (text: string) =>
  text
    .split(" ")
    .map((word) => (Number(word) ? { name: null, size: Number(word) } : { name: word, size: 1 }));

/** Returns the former index of each listed disk; -1 for a new one. */
function match(before: string, after: string, removes: boolean): number[] {
  const existing = disksOf(before);
  const rules = { path: [], noun: "disk", keys: ["name"], traits: ["size"], removes } as const;
  return matchDevices(disksOf(after), existing, rules).map((disk) =>
    existing.findIndex((one) => one === disk),
  );
}

test.each([
  ["root logs data", "root data", [0, 2]],
  ["root logs data", "root data logs", [0, 2, 1]],
  ["root data", "root logs data", [0, -1, 1]],
  ["1 logs 1", "1 1", [0, 2]],
  ["1 1", "2 1 1", [0, 1, -1]],
  ["1 2", "1", [0]],
  ["1 1", "root data logs", [0, 1, -1]],
  ["root logs", "root 1", [0, 1]],
  ["twin twin", "twin twin", [0, 1]],
])("[%s] to [%s] matches %j", (before, after, indexes) => {
  expect([match(before, after, true), match(before, after, false)]).toEqual([indexes, indexes]);
});

test.each([
  ["root logs", "root cache", "or logs renamed"],
  ["10 1 50", "10 50", "which disk"],
  ["root logs data", "root data 5", "which disk"],
  ["1", "cache 1", "which disk"],
])("[%s] to [%s] is ambiguous", (before, after, message) => {
  for (const removes of [true, false]) expect(() => match(before, after, removes)).toThrow(message);
});

test.each([
  ["1 1", "1"],
  ["1 2", "3"],
  ["twin twin", "twin"],
])("[%s] to [%s] is ambiguous only if a disk is removed", (before, after) => {
  expect(() => match(before, after, true)).toThrow("which disk");
  expect(match(before, after, false)).toEqual([0]);
});
