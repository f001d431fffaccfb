import * as fc from "fast-check";
import { expect, test } from "vitest";

import { compileRegex } from "#shared/lib/linear-regex.ts";
import { filterBudget } from "#shared/lib/ganeti-query-filter.ts";

/** Generates regular expressions over a small alphabet, so that random strings often match. */
const { pattern } = fc.letrec<{ pattern: string }>((tie) => ({
  pattern: fc.oneof(
    { maxDepth: 4 },
    fc.constantFrom("a", "b", ".", "[ab]", "[^a]", "[a-c]", "\\w", "\\.", "^", "$", "\\d", "[b-]"),
    fc.tuple(tie("pattern"), tie("pattern")).map(([one, two]) => `${one}${two}`),
    fc.tuple(tie("pattern"), tie("pattern")).map(([one, two]) => `(${one}|${two})`),
    fc
      .tuple(tie("pattern"), fc.constantFrom("*", "+", "?", "{2}", "{1,}", "{0,2}", "*?"))
      .map(([one, count]) => `(?:${one})${count}`),
  ),
}));

test("matches the same strings as RegExp", () => {
  const text = fc.string({ unit: fc.constantFrom("a", "b", "c", "d", ".", "1", "-"), maxLength: 8 });
  fc.assert(
    fc.property(pattern, fc.array(text, { minLength: 1, maxLength: 5 }), (source, texts) => {
      const found = compileRegex(source);
      expect(found, source).not.toBeNull();
      for (const one of texts)
        expect([source, one, found?.(one)]).toEqual([source, one, new RegExp(source).test(one)]);
    }),
    { numRuns: 2000 },
  );
});

test("avoids catastrophic backtracking and rejects oversized repeats", () => {
  expect(compileRegex("^(a+)+$")?.(`${"a".repeat(5000)}b`)).toBe(false);
  expect(compileRegex("((a{0,64}){0,64}){0,64}")).toBeNull();
});

test.each(["(", ")", "a)", "*", "a**", "[", "[b-a]", "\\", "\\1", "(?=a)", "a{3,2}", "a".repeat(257)])(
  "rejects the pattern %s",
  (source) => {
    expect(compileRegex(source)).toBeNull();
  },
);

test.each(["", "a{0}"])("nested repeats of the empty group (%s) compile at once", (empty) => {
  const matches = compileRegex(`^${"(".repeat(20)}${empty}${"){64}".repeat(20)}b`);
  expect([matches?.("b"), matches?.("ab")]).toEqual([true, false]);
});

test("matching stops when its budget is used up", () => {
  const matches = compileRegex(".{0,64}b", filterBudget(100_000));
  expect(matches?.("aab")).toBe(true);
  expect(() => matches?.("a".repeat(1000))).toThrow("more than 100000 comparisons");
});
