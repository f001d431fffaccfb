import { expect, test } from "vitest";

import { matchesGlob } from "#shared/databases/discovery/channel-glob.ts";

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
])("pattern %s matches %s: %s", (pattern, channel, expected) =>
  expect(matchesGlob(pattern, channel)).toBe(expected),
);

test("a pathological pattern finishes quickly", () => {
  expect(matchesGlob("*+*s*".repeat(2000), "+switch-master")).toBe(false);
});
