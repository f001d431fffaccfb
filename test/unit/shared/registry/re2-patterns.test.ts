import { expect, test } from "vitest";

import { matcherOf } from "#shared/lib/ganeti-query-filter.ts";
import { withRe2Patterns } from "#shared/registry/re2-patterns.ts";

function rewritten(is: unknown): unknown {
  const filter = { uuid: "f", watermark: 0, priority: 0, action: "pause", most: 1 } as const;
  return withRe2Patterns({ ...filter, reason: [], predicates: [{ of: "reason", is }] }).predicates[0]?.is;
}

test.each([
  "",
  "pink",
  "^OP_(?:INSTANCE|NODE)_.*?$",
  "[^a-z0-9_-]{2,8}\\.\\d+",
  "[]\\w.-]{3,}|(a{2}){0,3}",
  7,
])("the ordinary pattern %j stays as it is", (pattern) => {
  expect(rewritten(["=~", "reason", pattern])).toEqual(["=~", "reason", pattern]);
});

// Each row has a text that 0.6.0 matches, and one that it does not.
test.each([
  ["a\\sb", "a\u00A0b", "a\u200Bb"],
  ["^\\S$", "a", "\v"],
  ["^[\\S]$", "\u200B", "\u3000"],
  ["[[:digit:]]", "d]", "1"],
  ["[\\.-z]", "-", "a"],
  ["^[+-\\]$", "A", "]"],
  ["^[\u0080-\uFFFF]$", "😀", "a"],
  ["\\é", "é", "e"],
  ["{2}", "{2}", "2"],
  ["^a{2}{3}$", "aa{3}", "aaaaaa"],
  ["^a{02}$", "aa", "a{02}"],
  ["^(x{64}){20,21}$", "x".repeat(64 * 21), "x".repeat(64 * 22)],
  [`^${"(".repeat(20)}a{0}${"){64}".repeat(20)}b`, "b", "ab"],
])("%j keeps its meaning", (pattern, matching, other) => {
  const matches = matcherOf(rewritten(["&", ["!", ["!", ["|", ["=~", "reason", pattern]]]]]), null, null);
  expect([matches(() => matching), matches(() => other)]).toEqual([true, false]);
});

test("a value that looks like a query is not rewritten", () => {
  const query = ["=", "reason", ["=~", "reason", "\\s"]];
  expect(rewritten(query)).toEqual(query);
});
