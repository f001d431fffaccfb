import { expect, test } from "vitest";

import type { EngineKind } from "#shared/model/engine-kinds.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { databaseNamed, databaseOf } from "#shared/registry/queries/databases.ts";

/** Returns the settings of a set whose first node alone has `cfg`. The hosts in `lost` no longer run their nodes. */
function specOf(engine: EngineKind, cfg: Record<string, unknown>, lost: readonly string[] = []) {
  const log = withReplicaSet(["a", "b"], { engine });
  log.must({ type: "node.update", uuid: "a", cfg });
  log.must({ type: "config.apply" });
  for (const peer of lost) log.must({ type: "member.update", peer, engines: [] });
  const database = databaseOf(log.state, SET);
  return { engine: database?.engine, memory: database?.memory, options: database?.options };
}

test.each([
  ["redis", "maxmemory"],
  ["tarantool", "memtx_memory"],
] as const)("separates the first node's memory limit from its other options: %s", (engine, option) => {
  expect(specOf(engine, { [option]: 4096, other: 1 })).toEqual({
    engine,
    memory: 4096,
    options: { other: 1 },
  });
  expect(specOf(engine, {})).toEqual({ engine, memory: null, options: {} });
});

test.each([
  ["4096", 4096],
  ["64MB", 64 * 2 ** 20],
  ["64m", 64_000_000],
  ["2048kb", 2 * 2 ** 20],
  [0, null],
  ["plenty", null],
])("reads the memory limit %j as %j", (maxmemory, bytes) => {
  expect(specOf("redis", { maxmemory }).memory).toBe(bytes);
});

test("takes the engine from any host, or else from the name of the memory limit", () => {
  const all = ["peer-1", "peer-2"];
  expect(specOf("tarantool", {}, ["peer-1"]).engine).toBe("tarantool");
  expect(specOf("tarantool", { memtx_memory: 4096 }, all)).toEqual({
    engine: "tarantool",
    memory: 4096,
    options: {},
  });
  expect(specOf("redis", { hz: 20 }, all)).toEqual({ engine: undefined, memory: null, options: { hz: 20 } });
});

test("finds no unknown database, and takes no UUID for a name", () => {
  expect(databaseOf(emptyState(), "none")).toBeUndefined();
  const { state } = withReplicaSet(["a"], { set: { name: "shop" } });
  expect([databaseNamed(state, "shop")?.id, databaseNamed(state, SET)]).toEqual([SET, undefined]);
});
