import { expect, test } from "vitest";

import { optionsThatVoidSafe } from "#shared/model/durability-options.ts";

test.each([
  ["redis", "appendfsync", ["everysec", "no"], ["always", "ALWAYS", ["always"], null]],
  ["redis", "AppendOnly", ["no", false], ["yes", true]],
  ["redis", "no-appendfsync-on-rewrite", ["yes", true], ["no", false]],
  ["redis", "maxmemory", [], [1]],
  ["tarantool", "wal_mode", ["none", "write"], ["fsync", "", null]],
  ["tarantool", "replication_synchro_quorum", [1, "2", "N-4"], [3, 5, "N", "N / 2 + 1"]],
] as const)(
  "detects %s values of %s that break safe mode with five members",
  (engine, name, voiding, harmless) => {
    for (const value of voiding) expect(optionsThatVoidSafe(engine, { [name]: value }, 3)).toEqual([name]);
    for (const value of harmless) expect(optionsThatVoidSafe(engine, { [name]: value }, 3)).toEqual([]);
  },
);
