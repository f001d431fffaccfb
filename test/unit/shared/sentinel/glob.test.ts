import { expect, test } from "vitest";

import { fits } from "#shared/sentinel/glob.ts";

test.each([
  ["*", "+slave", true],
  ["+slave", "+slave", true],
  ["+slave", "+slaves", false],
  ["+sl?ve", "+slave", true],
  ["[-+]sdown", "-sdown", true],
  ["[-+]sdown", "+sdown", true],
  ["[-+]sdown", "+odown", false],
  ["[^-]sdown", "+sdown", true],
  ["[^-]sdown", "-sdown", false],
  ["+[a-s]down", "+sdown", true],
  ["+[t-z]down", "+sdown", false],
  ["*master", "+switch-master", true],
  ["*-m*r", "+switch-master", true],
  ["*-m*x", "+switch-master", false],
  ["\\*", "*", true],
  ["\\*", "+slave", false],
  ["", "+slave", false],
  ["[", "+slave", false],
])("pattern %s matches %s: %s", (pattern, channel, does) => expect(fits(pattern, channel)).toBe(does));

test("a pathological pattern finishes quickly", () => {
  expect(fits("*+*s*".repeat(2000), "+switch-master")).toBe(false);
});
