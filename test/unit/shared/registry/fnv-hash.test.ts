import * as fc from "fast-check";
import { expect, test } from "vitest";

import { digest, fnv1a52, fnv1a64 } from "#shared/registry/fnv-hash.ts";

// Vectors of draft-eastlake-fnv, appendix C (64-bit FNV-1a); the last is checked against arithmetic in BigInt below.
test.each([
  ["", "cbf29ce484222325"],
  ["a", "af63dc4c8601ec8c"],
  ["foobar", "85944171f73967e8"],
])("FNV-1a of %j", (text, expected) => {
  expect(fnv1a64(text)).toBe(expected);
});

/** Generates arbitrary strings, including lone surrogates and very long strings. */
const anyText = fc
  .tuple(fc.string({ unit: "binary", maxLength: 40 }), fc.constantFrom(1, 1, 1, 500))
  .map(([text, times]) => text.slice(1).repeat(times));

test("hashing in two 32-bit halves matches 64-bit BigInt arithmetic", () => {
  fc.assert(
    fc.property(anyText, (text) => {
      let hash = 0xcbf29ce484222325n;
      for (const byte of Buffer.from(text)) hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n);
      expect(fnv1a64(text)).toBe(hash.toString(16).padStart(16, "0"));
      expect(fnv1a52(text)).toBe(Number(BigInt.asUintN(52, hash)));
    }),
  );
});

test("equal values have equal digests, others differ", () => {
  expect(digest({ a: 1, b: [2] })).toBe(digest({ b: [2], a: 1 }));
  expect(digest({ a: 1 })).not.toBe(digest({ a: "1" }));
});
