import { expect, test } from "vitest";

import { canRead } from "#shared/databases/data-formats.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";

function release(text: string): EngineRelease {
  const [version = "", product] = text.split(" ").toReversed();
  return { version, ...(product && { product: product as "redis" }) };
}

test.each([
  ["redis 7.0.15", "redis 6.2.6", true],
  ["redis 6.0.16", "redis 6.2.6", true],
  ["redis 7.0.15", "redis 7.2.4", false],
  ["redis 7.4.1", "redis 8.0.2", true],
  ["redis 8.0.2", "redis 8.8.0", false],
  ["redis 8.10.0", "redis 8.8.0", true],
  ["valkey 9.1.0", "redis 7.2.4", true],
  ["valkey 9.1.0", "redis 7.4.1", false],
  ["redis 7.2.4", "valkey 8.1.1", true],
  ["redis 7.0.15", "valkey 8.1.1", false],
  ["redis 10.0.0", "valkey 9.1.0", false],
  ["valkey 8.1.1", "valkey 9.1.0", false],
  ["valkey 9.1.0", "9.1.0", true],
  ["9.1.0", "valkey 9.1.0", true],
  ["redis 7.0.15", "", true],
])("%s reads the data of %s: %s", (reader, writer, expected) => {
  expect(canRead("redis", release(reader), release(writer))).toBe(expected);
});
