import { readFileSync } from "node:fs";

import { expect, test } from "vitest";

import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

test("SOFTWARE_VERSION matches package.json", () => {
  const text = readFileSync(new URL("../../../../package.json", import.meta.url), "utf8");
  expect(JSON.parse(text)).toMatchObject({ version: SOFTWARE_VERSION });
});
