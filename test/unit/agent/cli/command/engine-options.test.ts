import { expect, test } from "vitest";

import { readOptionChange } from "#agent/cli/command/engine-options.ts";

test.each([
  ["save=", null],
  ['save=""', ""],
  ["save=900 1", "900 1"],
  ["save=a=", "a="],
])("--option %s sends %j", (text, value) => {
  expect(readOptionChange(text)).toEqual(["save", value]);
});
