import * as fc from "fast-check";
import { expect, test } from "vitest";

import { patched, patchOf, type Patch } from "#shared/contract/json-diff.ts";

const overTheWire = <T>(value: T): T => JSON.parse(JSON.stringify(value)) as T;

/** Generates JSON values from few keys, numbers and lines, so that any two overlap heavily. */
const { value: similarValue } = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 3 },
    fc.array(fc.constantFrom(null, 1, 2)),
    fc.array(fc.constantFrom("a\n", "b\n", "c")).map((lines) => lines.join("")),
    fc.constantFrom(null, true, 1),
    fc.array(tie("value"), { maxLength: 3 }),
    fc.dictionary(fc.constantFrom("a", "is", "__proto__"), tie("value")),
  ),
}));

test("applying a patch yields the new value without mutating the old one", () => {
  const property = fc.property(similarValue, similarValue, (one, other) => {
    const [before, after] = [overTheWire(one), overTheWire(other)];
    const patch = overTheWire(patchOf(before, after));
    expect(JSON.stringify(patch === null ? before : patched(before, patch))).toBe(JSON.stringify(other));
    expect(JSON.stringify(before)).toBe(JSON.stringify(one));
    expect(patchOf(before, overTheWire(one))).toBeNull();
  });
  fc.assert(property, { numRuns: 3000 });
});

const from = (first: number, length: number) => Array.from({ length }, (_, n) => first + n);
const lines = (first: number) =>
  from(first, 100)
    .map((n) => `line ${n}\n`)
    .join("");

test.each<[string, unknown, unknown, Patch]>([
  [
    "a day's time series",
    [...from(0, 1440), 0.5],
    [...from(1, 1440), 0.25],
    { from: 1, to: 1441, at: [[1439, { is: 1440 }]], add: [0.25] },
  ],
  ["a log", lines(0), lines(2), { from: 14, to: 790, at: [], add: "line 100\nline 101\n" }],
  [
    "300 hosts",
    from(0, 300).map((n) => ({ n, up: true })),
    from(0, 300).map((n) => ({ n, up: n !== 7 })),
    { from: 0, to: 300, at: [[7, { at: [["up", { is: false }]] }]], add: [] },
  ],
])("a patch for %s contains only the changes", (_what, before, after, patch) => {
  expect(patchOf(before, after)).toEqual(patch);
});
