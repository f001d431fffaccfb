import { afterEach, beforeEach, expect, test } from "vitest";

import type { ManifestDiff } from "#shared/contract/manifest.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { RunningDatabases, SETS } from "#test/support/running-databases.ts";

const CACHE = { "maxmemory-policy": "allkeys-lfu" };

let running: RunningDatabases;
beforeEach(async () => {
  running = await RunningDatabases.start();
  const { membership } = running.cluster.api;
  for (const { peer } of membersByUid(running.state)) {
    const report = membership.view(peer).report ?? expect.unreachable();
    membership.receive({ ...report, engines: ["redis", "tarantool"] });
  }
});
afterEach(() => running[Symbol.asyncDispose]());

async function plannedFields(name: string, spec: object) {
  const response = await running.call("POST /muster/v1/manifest/diff", {
    manifest: { databases: { [name]: spec } },
  });
  return response.json<ManifestDiff>().changes.flatMap(({ fields }) => fields);
}

test.each([
  [{}, "safe", false],
  [{ engine: "tarantool" }, "safe", false],
  [{ options: { "maxmemory-policy": "volatile-lru" } }, "safe", false],
  [{ options: CACHE }, "fast", false],
  [{ options: CACHE, durability: "safe" }, "safe", false],
  [{ durability: "fast" }, "fast", true],
])("a new database with %j is %s", async (spec, durability, isChoice) => {
  expect(await plannedFields("fresh", spec)).toContainEqual({
    field: "durability",
    from: null,
    to: durability,
  });
  const { job } = (await running.call("POST /muster/v1/databases", { name: "fresh", ...spec })).json();
  const stored = JSON.stringify(running.state.jobs.get(job));
  expect([stored.includes(`"promise":"${durability}"`), stored.includes("fast_by_choice")]).toEqual([
    true,
    isChoice,
  ]);
});

test("a manifest keeps what it omits, and an export names only choices", async () => {
  const { id: uuid } = SETS.cache;
  const spec = { memory: "64M", options: { timeout: 5 } };
  const exported = async () => (await running.cluster.export())["databases"]?.["cache"];
  await running.submit({ type: "database.change", uuid, grows_to: 3 });
  expect(await exported()).toEqual({ engine: "redis", ...spec });
  expect(await plannedFields("cache", spec)).toEqual([]);
  expect(await plannedFields("cache", { ...spec, replicas: 1, durability: "fast" })).toEqual([
    { field: "replicas", from: null, to: 1 },
    { field: "durability", from: null, to: "fast" },
  ]);
  expect(await plannedFields("cache", { ...spec, replicas: 2, durability: "safe" })).toEqual([
    { field: "replicas", from: 1, to: 2 },
    { field: "durability", from: "fast", to: "safe" },
  ]);

  await running.submit({ type: "database.change", uuid, grows_to: null, promise: "fast" });
  const chosen = { engine: "redis", replicas: 1, durability: "fast", ...spec };
  expect(await exported()).toEqual(chosen);
  for (const one of [spec, chosen]) expect(await plannedFields("cache", one)).toEqual([]);
});
