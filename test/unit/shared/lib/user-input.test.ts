import { describe, expect, test } from "vitest";

import { isRedisEnterpriseVersion, isVersion } from "#shared/lib/compare-versions.ts";
import { findJsonError, parseLenientJson } from "#shared/lib/lenient-json.ts";
import { findLossyNumber } from "#shared/lib/json-precision.ts";
import { isMistypedAddress } from "#shared/lib/mistyped-ip-address.ts";
import { areEquivalentNames } from "#shared/lib/name-matching.ts";

// Tests the parsing of user-supplied JSON, addresses, names and versions.

describe("locating JSON errors", () => {
  test.each([
    ["", "line 1, column 1"],
    ['{"a": 1,}', "line 1, column 9"],
    ['{"a": 1\n "b": 2}', "line 2, column 2"],
    ['{\n  "a": [1, 2,, 3]\n}', "line 2, column 14"],
    ['{"a": tru}', "line 1, column 7"],
    ['{"a": 01}', "line 1, column 7"],
    ['{"a": "x\ny"}', "line 1, column 7"],
    ['{"a": {"b": 1}', "line 1, column 15"],
    ["{'a': 1}", "line 1, column 2"],
    ["[1]]", "line 1, column 4"],
  ])("%j", (text, location) => {
    expect(() => JSON.parse(text) as unknown).toThrow();
    expect(findJsonError(text)).toEqual({ location, duplicateKey: null });
  });

  test("finds no error in valid JSON, even with very long strings", () => {
    const value = { a: [1, -2.5e3, true, null, '\u00e9"\\\n', { a: {} }, []], b: "x".repeat(200_000) };
    expect(findJsonError(JSON.stringify(value, null, 2))).toBeNull();
    expect(findJsonError(' "a" ')).toBeNull();
  });

  test("reports a duplicate key, even if escaped", () => {
    expect(findJsonError('{"a": {"a": 1}, "b": [{"a": 1}, {"a": 2}],\n "\\u0061": 2}')).toEqual({
      location: "line 2, column 2",
      duplicateKey: "a",
    });
  });

  test("ignores comments and preserves error positions", () => {
    const text = '{ // "x"\n "a": "http://b#c /* d */", /* e\n f */ "g": 1 # h\n}';
    expect(parseLenientJson(text)).toEqual({ value: { a: "http://b#c /* d */", g: 1 } });
    expect(parseLenientJson(text.replace("}", ", nothing}"))).toEqual({
      fault: "is not JSON: line 4, column 3",
    });
  });
});

test("detects numbers that parsing would silently alter", () => {
  for (const [json, lost] of [
    ['{"a": 9007199254740993}', "9007199254740993"],
    ['{"a": [1e400]}', "1e400"],
    ['{"a": -1E-999}', "-1E-999"],
    ['{"a": 1152921504606846976, "b": 0e999, "c": 3.14159265358979323846, "d": "9007199254740993"}', null],
  ] as const) {
    expect(findLossyNumber(json)).toBe(lost);
  }
});

test("detects zero-padded, shortened and hexadecimal IPv4 addresses", () => {
  for (const wrong of [
    "127.0.40.010",
    "010.0.0.1",
    "10.1",
    "1",
    "0x7f.1",
    "0x7f000001",
    "127.0.0.01.",
    "1.2.3.4.5",
  ])
    expect([wrong, isMistypedAddress(wrong)]).toEqual([wrong, true]);
  for (const right of ["127.0.40.10", "0.0.0.0", "a.example", "db-01", "host1.lan", "10.example", "1a"])
    expect([right, isMistypedAddress(right)]).toEqual([right, false]);
});

test("names match regardless of case, trailing dot and Unicode normalization", () => {
  expect(areEquivalentNames("Host-1.Example.", "host-1.example")).toBe(true);
  expect(areEquivalentNames("rené", "rene\u0301")).toBe(true);
  expect(areEquivalentNames("host-1", "host-2")).toBe(false);
});

test("recognizes the vendor's version numbers", () => {
  for (const version of ["7.4.2-54", "100.0.21-16135", "7.8", "6.4.2-61"]) {
    expect([isVersion(version), isRedisEnterpriseVersion(version)]).toEqual([true, true]);
  }
  expect(isRedisEnterpriseVersion("0.2.0")).toBe(false);
  expect(isVersion("7")).toBe(false);
});

test.each([
  ["[010]", 2],
  ["[5s]", 2],
  ["[true;]", 6],
  ["[1 true;]", 4],
])("locates the error in %s at column %i", (text, column) => {
  expect(findJsonError(text)?.location).toBe(`line 1, column ${column}`);
});

test("JSON that was pasted with its Markdown code fence is refused with that cause", () => {
  expect(parseLenientJson("```json\n{}\n```\n")).toEqual({
    fault: "is not JSON: remove its Markdown code fence",
  });
});
