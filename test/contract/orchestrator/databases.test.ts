import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import { OrchestratorFixture, type OrchestratorResponse } from "./orchestrator-fixture.ts";

// Tests how the orchestrator API reports nodes that are databases, including during failures.

const SET = "cc6568a2-63ca-413d-8e39-704b20adb7ae";
const OTHER = { uuid: null, address: "tnt9.public.i:3301", state: "stopped", lagS: null, error: null };

let api: OrchestratorFixture;
const get = (path: string): Promise<OrchestratorResponse> => api.call("GET", `/api/v1/${path}`);

/** Returns the status of a responsive database, with its replication link to node `a`. */
function running(uuid: string, more: Partial<EngineReport> = {}): EngineStatus {
  const link = { uuid: "a", address: "tnt1.public.i:3301", state: "follow", lagS: 0.2, error: null };
  const report = {
    requestsPerSecond: 7,
    replication: uuid === "a" ? [] : [OTHER, link],
    ...more,
  } as EngineReport;
  return { uuid, applied: 1, error: null, report };
}

beforeEach(async () => {
  api = await OrchestratorFixture.start();
  api.alive.add("peer-3");
  await api.call("POST", "/api/v1/zone", { name: "zone 1" });
  for (const [i, uuid] of ["a", "b", "c"].entries()) {
    const peer = `peer-${i + 1}`;
    const engines = [{ uuid, name: `db-${uuid}`, engine: "tarantool" as const }];
    await api.registry.submit({ type: "member.update", peer, engines }, { by: "agent" });
    await api.call("POST", "/api/v1/registry/node", { uuid, uri: `tnt${i + 1}.public.i:3301`, zone_id: 1 });
    api.databases.set(peer, [running(uuid)]);
  }
  const nodes = ["a", "b", "c"].map((uuid) => ({ uuid, master: uuid === "a" }));
  await api.call("POST", "/api/v1/replicaset", { uuid: SET, replicaset: nodes });
  await api.call("POST", "/api/v1/version");
});
afterEach(() => api.close());

const storage = async () => (await get("replicaset/status")).json.data.cluster.storages[0];

test("a declared database is detected as a node under its declared name", async () => {
  const engines = [{ uuid: "d", name: "spare", engine: "redis" as const }];
  await api.registry.submit({ type: "member.update", peer: "peer-1", engines }, { by: "agent" });
  expect((await get("registry/nodes/new")).json.data).toContainEqual({
    uuid: "d",
    hostname: "tnt1.public.i",
    name: "spare",
  });
});

test("a database named after its host is detected instead of the agent", async () => {
  const engines = [{ uuid: "d", name: "tnt1", engine: "tarantool" as const }];
  await api.registry.submit({ type: "member.update", peer: "peer-1", engines }, { by: "agent" });
  const called = async () =>
    (await get("registry/nodes/new")).json.data.filter(({ name }: { name: string }) => name === "tnt1");
  expect(await called()).toEqual([{ uuid: "d", hostname: "tnt1.public.i", name: "tnt1" }]);
  await api.call("POST", "/api/v1/registry/node", { uuid: "d", uri: "tnt1.public.i:3302", zone_id: 1 });
  expect(await called()).toEqual([]);
});

test("rejects a version with an option that a database does not accept", async () => {
  const put = (uuid: string, cfg: object) => api.call("PUT", `/api/v1/registry/node/${uuid}`, { cfg });
  const apply = async () => (await api.call("POST", "/api/v1/version")).json;
  await put("a", { readahead: 16_320 });
  await put("b", { bogus: 1 });
  expect(await apply()).toMatchObject({
    error: {
      message: "cfg_error",
      details: "the cfg of the node b: bogus: there is no such option",
    },
  });
  expect((await get("version")).json.data).toEqual({ version: 1 });
  // Validation skips unreachable hosts, and options that are already applied do not block a new version.
  api.alive.delete("peer-2");
  expect(await apply()).toMatchObject({ data: { version: 2 } });
  api.alive.add("peer-2");
  expect(await apply()).toMatchObject({ data: { version: 3 } });
});

test("the status includes each database's own report", async () => {
  api.databases.set("peer-3", [{ ...running("c"), applied: null, error: "memtx_memory: cannot shrink" }]);
  const { replicas, ...primary } = await storage();
  expect(primary).toMatchObject({
    uuid: "a",
    status: "online",
    total_rps: 7,
    applied_version: 1,
    error: null,
  });
  const info = { status: "follow", lag: 0.2, peer: "tnt1.public.i:3301", message: null };
  expect(replicas).toMatchObject([
    { uuid: "b", status: "online", replication_info: info },
    { uuid: "c", applied_version: null, error: "memtx_memory: cannot shrink" },
  ]);
});

test("status and node responses list data retained from a reinitialization", async () => {
  const copy = { name: "x", path: "/srv/c/x", atMs: 5, bytes: 7, reason: "it has writes that a lacks" };
  api.databases.set("peer-3", [{ ...running("c"), copies: [copy] }]);
  const expectedCopies = [{ path: copy.path, at_ms: 5, bytes: 7, reason: copy.reason }];
  expect((await storage()).replicas[1]).toMatchObject({ uuid: "c", copies: expectedCopies });
  const { a, c } = (await get("registry/node")).json.data;
  expect(c.copies).toEqual(expectedCopies);
  expect(a).not.toHaveProperty("copies");
});

test("the status reports the staged and effective durability modes and the possible loss", async () => {
  const at = (uuid: string, changes: number, mode?: "safe") => {
    const status = running(uuid);
    const position = JSON.stringify({ 1: changes });
    return {
      ...status,
      report: status.report && { ...status.report, position, ...(mode && { promise: mode }) },
    };
  };
  const durability = async () => (await storage()).promise;
  for (const [peer, uuid, changes] of [
    ["peer-1", "a", 9],
    ["peer-2", "b", 2],
    ["peer-3", "c", 7],
  ] as const)
    api.databases.set(peer, [at(uuid, changes)]);
  expect(await durability()).toEqual({ wanted: "fast", holds: "fast", may_lose: 2, unit: "changes" });
  const replicaset = ["a", "b", "c"].map((uuid) => ({ uuid, master: uuid === "a" }));
  await api.call("PUT", `/api/v1/replicaset/${SET}`, { replicaset, promise: "safe" });
  expect(await durability()).toMatchObject({ wanted: "safe", holds: "fast" });
  api.databases.set("peer-1", [at("a", 9, "safe")]);
  await api.call("PUT", `/api/v1/replicaset/${SET}`, { replicaset });
  expect(await durability(), "what is left out stays").toMatchObject({
    wanted: "safe",
    holds: "safe",
    may_lose: 0,
  });
  await api.call("PUT", `/api/v1/replicaset/${SET}`, { replicaset, promise: "fast" });
  expect(await durability()).toMatchObject({ wanted: "fast", holds: "safe" });
});

test("the status shows the actual primary, not the configured one", async () => {
  const grant = {
    type: "master.grant",
    replicaset: SET,
    term: 0,
    node: "b",
    position: null,
    version: 1,
  } as const;
  await api.registry.submit(grant, { by: "agent" });
  expect((await storage()).uuid).toBe("b");
  const nodes = (await get(`replicaset/${SET}`)).json.data[SET];
  expect([nodes.a.master, nodes.b.master], "that is the staged configuration").toEqual([true, false]);
});

test("the status is null for a down database, an unreachable agent or a hung host", async () => {
  api.databases.set("peer-1", [{ ...running("a"), report: null }]);
  api.databases.delete("peer-2");
  api.databases.set("peer-3", null);
  let isDone = false;
  const response = storage().finally(() => {
    isDone = true;
  });
  await api.clock.until(() => isDone, 5000);
  const { replicas, ...primary } = await response;
  expect(primary).toMatchObject({ status: null, total_rps: null, applied_version: 1 });
  const silent = { status: null, total_rps: null, applied_version: null, replication_info: null };
  expect(replicas).toMatchObject([silent, silent]);
});

test("registry/nodes/status covers all registered nodes", async () => {
  await api.call("POST", "/api/v1/registry/node", { uuid: "uuid-1", uri: "tnt1.public.i:1", zone_id: 1 });
  const online = { status: "online", total_rps: 7, applied_version: 1, error: null };
  expect((await get("registry/nodes/status")).json.data).toEqual({
    a: online,
    b: online,
    c: online,
    "uuid-1": { status: "online", total_rps: null },
  });
});

test("a database node reports its applied version and error, which affect its ETag", async () => {
  await api.call("POST", "/api/v1/registry/node", { uuid: "uuid-1", uri: "tnt1.public.i:1", zone_id: 1 });
  const before = await get("registry/node/a");
  expect(before.json.data.a).toMatchObject({ uri: "tnt1.public.i:3301", applied_version: 1, error: null });
  api.databases.set("peer-1", [{ ...running("a"), applied: 1, error: "readahead: no" }]);
  const after = await get("registry/node/a");
  expect(after.json.data.a).toMatchObject({ applied_version: 1, error: "readahead: no" });
  expect(after.headers["etag"]).not.toBe(before.headers["etag"]);
  const all = (await get("registry/node")).json.data;
  expect(all.a).toEqual(after.json.data.a);
  expect(all["uuid-1"]).not.toHaveProperty("applied_version");

  const put = (uri: string) =>
    api.call("PUT", "/api/v1/registry/node/a", { uri }, { "if-match": before.headers["etag"] });
  const same = { "if-match": before.headers["etag"], "if-none-match": before.headers["etag"] };
  expect((await api.call("GET", "/api/v1/registry/node/a", undefined, same)).status).toBe(200);
  expect((await put("other:1")).status, "the registration is as it was").toBe(200);
  expect((await put("other:2")).status).toBe(412);
});

describe("the configuration for vshard", () => {
  const sharded = async () => (await get("sharding/cfg")).json;

  test("excludes Redis replica sets", async () => {
    const engines = [{ uuid: "r", name: "cache", engine: "redis" as const }];
    await api.registry.submit({ type: "member.update", peer: "peer-2", engines }, { by: "agent" });
    await api.call("POST", "/api/v1/registry/node", { uuid: "r", uri: "tnt2.public.i:1", zone_id: 1 });
    await api.call("POST", "/api/v1/replicaset", { replicaset: [{ uuid: "r", master: true }] });
    await api.call("POST", "/api/v1/sharding/cfg");
    expect(Object.keys((await sharded()).data.sharding as object)).toEqual([SET]);
  });
});
