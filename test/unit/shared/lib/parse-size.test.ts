import { expect, test } from "vitest";

import { parseSizeMib } from "#shared/lib/parse-size.ts";

test.each([
  [512, 512],
  ["512", 512],
  ["512M", 512],
  ["1G", 1024],
  ["1.5 GiB", 1536],
  ["2t", 2 * 1024 ** 2],
  ["lots", null],
  ["-1", null],
  [1.5, null],
  [null, null],
])("%j is %j MiB", (text, mib) => {
  expect(parseSizeMib(text)).toBe(mib);
});
