import { expect, test } from "vitest";

import { nestsDeeperThan } from "#shared/lib/json-depth.ts";

test.each<[unknown, number]>([
  [null, 0],
  [1, 0],
  ["[[[", 0],
  [[], 1],
  [{}, 1],
  [{ a: [] }, 2],
  [[1, { a: 1 }, [[2]]], 3],
])("%j nests %i levels", (value, levels) => {
  expect(nestsDeeperThan(value, levels)).toBe(false);
  if (levels > 0) expect(nestsDeeperThan(value, levels - 1)).toBe(true);
});

test("handles extreme nesting without a stack overflow", () => {
  const value: unknown = JSON.parse("[".repeat(200_000) + "]".repeat(200_000));
  expect(nestsDeeperThan(value, 64)).toBe(true);
  expect(nestsDeeperThan(value, 200_000)).toBe(false);
});
