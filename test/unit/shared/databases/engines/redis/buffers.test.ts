import { expect, test } from "vitest";

import { backlogBytesFor, replicaBufferBytesFor } from "#shared/databases/engines/redis/buffers.ts";

const MIB = 2 ** 20;
const bytes = (mebibytes: number | null) => mebibytes && mebibytes * MIB;

test.each([
  ["is empty", 2048, 1, 1, false, 64],
  ["is tiny", 16, 1, 1, false, 1],
  ["is huge", 65_536, 1, 1, false, 1024],
  ["has no limit", null, 5000, 1, false, 32],
  ["has little room", 2048, 1900, 1, false, 32],
  ["has little room, but has its backlog already", 2048, 1900, 64, false, 64],
  ["is filling up", 2048, 1980, 64, false, 16],
  ["is over its limit", 2048, 2100, 64, false, 1],
  ["is a full cache without a backlog", 2048, 2047, 1, true, 1],
  ["is a cache that has filled up", 2048, 1984, 64, true, 64],
  ["got a lower limit", 1024, 1, 64, true, 32],
  ["is loading", 2048, null, 1, false, 1],
])("sizes the backlog of a database that %s", (_how, limit, used, current, isCache, expected) => {
  const memory = { limitBytes: bytes(limit), usedBytes: bytes(used), backlogBytes: current * MIB, isCache };
  expect(backlogBytesFor(memory) / MIB).toBe(expected);
});

test("the replica buffer follows the memory limit or else the host, and is never below Redis's default", () => {
  const sizes = [64, 2048, null].map((limit) => replicaBufferBytesFor(bytes(limit), 16_384 * MIB) / MIB);
  expect(sizes).toEqual([256, 1024, 2048]);
});
