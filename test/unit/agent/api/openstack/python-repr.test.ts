import { expect, test } from "vitest";

import { repr, str } from "#agent/api/openstack/python-repr.ts";

// Expected values are what Python 3.11 prints for json.loads(…).
test.each([
  ["plain", `'plain'`],
  ["it's", `"it's"`],
  [`"it's"`, `'"it\\'s"'`],
  ["a\\b\n\t\r", `'a\\\\b\\n\\t\\r'`],
  ["\u0007 é \u00a0 \u200b 😀 \ud83d", `'\\x07 é \\xa0 \\u200b 😀 \\ud83d'`],
  [{ a: [1, 2.5, null, true, false], b: {} }, `{'a': [1, 2.5, None, True, False], 'b': {}}`],
])("formats %j like Python's repr", (value, expected) => {
  expect(repr(value)).toBe(expected);
});

test("`str` leaves a string unquoted, and `repr` truncates long values", () => {
  expect(str("it's")).toBe("it's");
  expect(str(null)).toBe("None");
  expect(repr("x".repeat(5000))).toHaveLength(1025);
});
