import { assert, dictionary, jsonValue, property, string } from "fast-check";
import { expect, test } from "vitest";

import { byText, canonicalJson } from "#shared/lib/canonical-json.ts";

test("sorts strings by code unit, independent of locale", () => {
  expect(["ä", "b", "Z", "a", "a"].toSorted(byText)).toEqual(["Z", "a", "a", "b", "ä"]);
});

test("keys are sorted at every level, lists keep their order", () => {
  expect(canonicalJson({ b: [{ d: 1, c: null }, 2], a: "x", A: true })).toBe(
    '{"A":true,"a":"x","b":[{"c":null,"d":1},2]}',
  );
});

test("omits undefined properties and writes other non-JSON values as null", () => {
  expect(canonicalJson({ a: undefined, b: Number.NaN })).toBe('{"b":null}');
  expect(canonicalJson([undefined])).toBe("[null]");
  expect(canonicalJson(undefined)).toBe("null");
});

test("treats Object.prototype names as ordinary keys", () => {
  const text = '{"__proto__":{"a":1},"constructor":2}';
  expect(canonicalJson(JSON.parse(text))).toBe(text);
});

test("canonical JSON preserves the value and is independent of key order", () => {
  assert(
    property(jsonValue(), (value) => {
      const text = canonicalJson(value);
      expect(JSON.parse(text)).toEqual(JSON.parse(JSON.stringify(value)));
      expect(canonicalJson(withKeysReversed(value))).toBe(text);
    }),
  );
});

/** Generates arbitrary strings, including lone surrogates. */
const anyText = string({ unit: "binary" }).map((text) => text.slice(1));

test("matches the reference implementation for sorted and unsorted keys, keeping hashes stable", () => {
  assert(
    property(dictionary(anyText, jsonValue({ stringUnit: "binary" })), anyText, (record, text) => {
      const value = { b: record, a: [text, record], 10: -0, 9: 1e21 };
      expect(canonicalJson(value)).toBe(referenceJson(value));
      expect(canonicalJson(JSON.parse(referenceJson(value)))).toBe(referenceJson(value));
    }),
  );
});

test.each([
  ["a date", { at: new Date(0) }, '{"at":{}}'],
  ["a buffer", Buffer.from("ab"), '{"0":97,"1":98}'],
  ["a function", { a: () => 1 }, '{"a":null}'],
  ["an object with toJSON", { a: { toJSON: () => 1 } }, '{"a":{"toJSON":null}}'],
])("serializes %s by its keys, unlike JSON.stringify", (_what, value, text) => {
  expect(canonicalJson(value)).toBe(text);
});

/** Unoptimized reference implementation of canonical JSON. */
function referenceJson(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(referenceJson).join(",")}]`;
  if (typeof value !== "object" || value === null) return JSON.stringify(value);
  const fields = Object.entries(value).toSorted(([a], [b]) => byText(a, b));
  return `{${fields.map(([key, item]) => `${JSON.stringify(key)}:${referenceJson(item)}`).join(",")}}`;
}

function withKeysReversed(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(withKeysReversed);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(
    Object.entries(value)
      .toReversed()
      .map(([key, item]) => [key, withKeysReversed(item)]),
  );
}
