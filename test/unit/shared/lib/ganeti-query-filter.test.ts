import { expect, test } from "vitest";

import { filterBudget, FilterError, matcherOf, type ChargeCost } from "#shared/lib/ganeti-query-filter.ts";

function search(pattern: string, spend: ChargeCost | null = () => undefined): (text: unknown) => boolean {
  const matches = matcherOf(["=~", "name", pattern], null, spend);
  return (text) => matches(() => text);
}

test("a pattern is searched anywhere in a string, and matches no other value", () => {
  expect(["node1.example", "a.node2", "node3", 1].map(search("node[12]|1"))).toEqual([
    true,
    true,
    false,
    false,
  ]);
});

test("a pattern on which RegExp would backtrack for years takes linear time", () => {
  expect(search("^(a+)+$")(`${"a".repeat(5000)}b`)).toBe(false);
});

test.each([
  ...["(", "a**", "[b-a]", "(a)\\1", "(?=a)", "\\pL", "((a{0,64}){0,64}){0,64}"].map((one) => [
    one,
    "RE2's syntax",
  ]),
  ["a".repeat(257), "at most 256 characters"],
  ["a{999}".repeat(5), "lower its repeat counts"],
])("rejects the pattern %s", (pattern, reason) => {
  expect(() => search(pattern)).toThrow(FilterError);
  expect(() => search(pattern)).toThrow(reason);
});

test("the limits do not apply to a stored pattern", () => {
  const text = "a".repeat(5000);
  expect(search(text, null)(text)).toBe(true);
});

test("matching stops when its budget is used up", () => {
  const matches = search(".{0,64}b", filterBudget(100_000));
  expect(matches("aab")).toBe(true);
  expect(() => matches("a".repeat(1000))).toThrow("more than 100000 comparisons");
});
