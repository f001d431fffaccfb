import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { OrchestratorFixture, type OrchestratorResponse } from "./orchestrator-fixture.ts";

// Covers every example and error in the Orchestrator API reference for routers, replica sets, versions and sharding.
// Misprints in the samples are noted in the tests.

let api: OrchestratorFixture;

const SET = "cc6568a2-63ca-413d-8e39-704b20adb7ae";
const ok = (data: unknown): unknown => ({ error: { code: 0, message: "ok" }, data, status: true });
const post = (path: string, body?: unknown): Promise<OrchestratorResponse> =>
  api.call("POST", `/api/v1/${path}`, body);
const put = (path: string, body?: unknown): Promise<OrchestratorResponse> =>
  api.call("PUT", `/api/v1/${path}`, body);
const get = (path: string): Promise<OrchestratorResponse> => api.call("GET", `/api/v1/${path}`);
const drop = (path: string): Promise<OrchestratorResponse> => api.call("DELETE", `/api/v1/${path}`);

/** The nodes of the reference's samples. */
const NODES = {
  "uuid-1": { repl_user: "repl_user2:repl_pass2", cfg: { listen: "0.0.0.0:3301", memtx_memory: 100000 } },
  "uuid-2": { repl_user: "repl_user1:repl_pass1", cfg: { listen: "0.0.0.0:3301" } },
};

beforeEach(async () => {
  api = await OrchestratorFixture.start();
  for (const name of ["zone 1", "zone 2"]) await post("zone", { name });
  for (const [uuid, own] of Object.entries(NODES)) {
    const uri = `tnt${uuid.at(-1)}.public.i:3301`;
    expect((await post("registry/node", { uuid, uri, zone_id: 1, user: "user1:pass1", ...own })).status).toBe(
      200,
    );
  }
});
afterEach(() => api.close());

const BOTH = [
  { uuid: "uuid-1", master: true },
  { uuid: "uuid-2", master: false, off: true },
];

describe("Routers API", () => {
  test("adds, lists and deletes routers idempotently", async () => {
    expect((await get("routers")).json).toEqual(ok([]));
    for (const _ of [1, 2]) expect(await post("routers", { uuid: "uuid-1" })).toMatchObject({ json: ok({}) });
    expect((await get("routers")).json).toEqual(ok(["uuid-1"]));
    for (const _ of [1, 2]) expect(await drop("routers/uuid-1")).toMatchObject({ json: ok({}) });
    expect((await get("routers")).json).toEqual(ok([]));
  });

  test("rejects an unregistered node", async () => {
    expect(await post("routers", { uuid: "uuid-3" })).toMatchObject({
      status: 404,
      json: { error: { code: 113, message: "node_not_registered" } },
    });
  });

  test("unregistering a node removes it from the routers", async () => {
    await post("routers", { uuid: "uuid-1" });
    expect((await drop("registry/node/uuid-1")).status).toBe(200);
    expect((await get("routers")).json).toEqual(ok([]));
  });
});

describe("Configuring replica sets", () => {
  test("POST with a uuid, and without one", async () => {
    const named = await post("replicaset", { uuid: "optional-uuid", replicaset: BOTH.slice(0, 1) });
    expect(named.json).toEqual(ok({ replicaset_uuid: "optional-uuid" }));
    const unnamed = await post("replicaset", { replicaset: [{ uuid: "uuid-2", master: true }] });
    expect(unnamed.json.data.replicaset_uuid).toMatch(/^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/);
  });

  test("PUT, then GET: the sample", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH.slice(0, 1) });
    expect((await put(`replicaset/${SET}`, { replicaset: BOTH })).json).toEqual(ok({}));
    const common = { user: "user1:pass1", zone_id: 1, zone: 1 };
    const sample = ok({
      [SET]: {
        "uuid-1": {
          hostname: "tnt1.public.i",
          off: false,
          repl_user: "repl_user2:repl_pass2",
          uri: "tnt1.public.i:3301",
          master: true,
          name: "tnt1",
          ...common,
        },
        // The reference sample has `zone_id` for uuid-1 but omits it for uuid-2; muster returns it for both.
        "uuid-2": {
          hostname: "tnt2.public.i",
          off: true,
          repl_user: "repl_user1:repl_pass1",
          uri: "tnt2.public.i:3301",
          master: false,
          name: "tnt2",
          ...common,
        },
      },
    });
    expect((await get("replicaset")).json).toEqual(sample);
    expect((await get(`replicaset/${SET}`)).json).toEqual(sample);
    expect((await get("replicaset")).text).not.toContain("cfg");
  });

  test("masks passwords for viewers", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    await post("sharding/cfg");
    await post("version");
    for (const path of [
      "replicaset",
      `replicaset/${SET}`,
      "replicaset/status",
      "sharding/cfg",
      "version/1",
    ]) {
      expect((await get(path)).text, path).toContain("pass1");
      const { status, text } = await api.asViewer("GET", `/api/v1/${path}`);
      expect(status).toBe(200);
      expect(text, path).not.toContain("pass1");
      expect(text, path).toContain("user1:********");
    }
  });

  test("POST master, by uuid or by hostname and name", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    const primaries = async (): Promise<string[]> =>
      Object.entries((await get(`replicaset/${SET}`)).json.data[SET] as Record<string, { master: boolean }>)
        .filter(([, { master }]) => master)
        .map(([uuid]) => uuid);
    const sample = { instance_uuid: "uuid-2", hostname_name: "hostname:instance_name" };
    expect((await post(`replicaset/${SET}/master`, sample)).json).toEqual(ok({}));
    expect(await primaries()).toEqual(["uuid-2"]);
    await post(`replicaset/${SET}/master`, { hostname_name: "tnt1.public.i:tnt1" });
    expect(await primaries()).toEqual(["uuid-1"]);
  });

  test("POST node", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH.slice(0, 1) });
    const added = { hostname_name: "tnt2.public.i:tnt2", master: false, off: false };
    expect((await post(`replicaset/${SET}/node`, added)).json).toEqual(ok({}));
    expect((await get(`replicaset/${SET}`)).json.data[SET]).toMatchObject({
      "uuid-1": { master: true, off: false },
      "uuid-2": { master: false, off: false },
    });
  });

  test("DELETE", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    expect((await drop(`replicaset/${SET}`)).json).toEqual(ok({}));
    expect((await get("replicaset")).json).toEqual(ok({}));
  });

  test("GET status: the sample", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    await post("routers", { uuid: "uuid-1" });
    const first = {
      zone: 1,
      zone_id: 1,
      name: "tnt1",
      repl_user: "repl_user2:repl_pass2",
      hostname: "tnt1.public.i",
      status: "online",
      uri: "tnt1.public.i:3301",
      user: "user1:pass1",
      uuid: "uuid-1",
      total_rps: null,
    };
    const second = {
      ...first,
      name: "tnt2",
      repl_user: "repl_user1:repl_pass1",
      hostname: "tnt2.public.i",
      uri: "tnt2.public.i:3301",
      uuid: "uuid-2",
      replication_info: null,
    };
    const storage = { ...first, replicaset_uuid: SET, replicas: [second] };
    expect((await get("replicaset/status")).json).toEqual(
      ok({ cluster: { routers: [first], storages: [storage] } }),
    );
    api.alive.delete("peer-1");
    const { routers, storages } = (await get("replicaset/status")).json.data.cluster;
    expect([routers[0].status, storages[0].status, storages[0].replicas[0].status]).toEqual([
      null,
      null,
      "online",
    ]);
  });
});

describe("request variants", () => {
  test("a trailing slash makes no difference", async () => {
    expect((await post("replicaset/", { uuid: SET, replicaset: BOTH })).status).toBe(200);
    expect((await post("routers/", { uuid: "uuid-1" })).status).toBe(200);
    expect((await post("sharding/cfg/")).status).toBe(200);
    expect((await post("version/")).json).toEqual(ok({ version: 1 }));
    for (const path of ["routers", "replicaset", `replicaset/${SET}`, "replicaset/status", "version"]) {
      const bare = await get(path);
      expect(bare.status, path).toBe(200);
      expect((await get(`${path}/`)).text, path).toBe(bare.text);
    }
  });

  test("GET replicaset ignores the body that the sample sends", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    const sample = await api.call("GET", `/api/v1/replicaset/${SET}`, { name: "zone 22" });
    expect(sample.text).toBe((await get(`replicaset/${SET}`)).text);
  });

  test.each([undefined, "", {}, "{}"])("POST version and sharding/cfg take the body %j", async (body) => {
    expect((await post("version", body)).json).toEqual(ok({ version: 1 }));
    expect((await post("sharding/cfg", body)).json).toEqual(ok({}));
    expect((await get("sharding/cfg")).json.data.bucket_count).toBe(3000);
  });

  test("the POST node sample leaves the existing primary unchanged", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    const before = (await get("replicaset")).text;
    const sample = {
      instance_uuid: "uuid-1",
      hostname_name: "hostname:instance_name",
      master: false,
      off: false,
    };
    expect((await post(`replicaset/${SET}/node`, sample)).json).toEqual(ok({}));
    expect((await get("replicaset")).text).toBe(before);
  });

  test("a node added as primary replaces the previous primary", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH.slice(0, 1) });
    await post(`replicaset/${SET}/node`, { instance_uuid: "uuid-2", master: true });
    expect((await get("replicaset")).json.data[SET]).toMatchObject({
      "uuid-1": { master: false, off: false },
      "uuid-2": { master: true, off: false },
    });
  });

  test("promotion clears `off`, and a primary cannot be set off", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    expect((await post(`replicaset/${SET}/master`, { instance_uuid: "uuid-2" })).status).toBe(200);
    expect((await get("replicaset")).json.data[SET]["uuid-2"]).toMatchObject({ master: true, off: false });
    expect(await post(`replicaset/${SET}/node`, { instance_uuid: "uuid-2", off: true })).toMatchObject({
      status: 400,
      json: { error: { message: "bad_request", details: "replicaset: the primary cannot be switched off" } },
    });
  });

  // Replica set status depends on live host state, which registry versions do not track.
  test("the status has no ETag, replica sets have one", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    expect((await get("replicaset")).headers["etag"]).toBeDefined();
    expect((await get("replicaset/status")).headers["etag"]).toBeUndefined();
  });

  const one = (node: object): object => ({ replicaset: [{ uuid: "uuid-2", master: true, ...node }] });
  test.each([
    ["replicaset", undefined, /^body: /],
    ["replicaset", {}, /^replicaset: is required/],
    ["replicaset", { replicaset: {} }, /^replicaset: must be array/],
    ["replicaset", { replicaset: ["uuid-2"] }, /^replicaset.0: must be object/],
    ["replicaset", one({ uuid: 2 }), /^replicaset.0.uuid: must be string/],
    ["replicaset", one({ master: "yes" }), /^replicaset.0.master: must be boolean/],
    ["replicaset", one({ off: 0 }), /^replicaset.0.off: must be boolean/],
    ["replicaset", { uuid: null, ...one({}) }, /^uuid: must be string/],
    ["replicaset", { uuid: "status", ...one({}) }, /^uuid: must not be status/],
    [`replicaset/${SET}/master`, {}, /^instance_uuid: is required unless hostname_name is set/],
    [`replicaset/${SET}/master`, { instance_uuid: 1 }, /^instance_uuid: must be string/],
    [`replicaset/${SET}/node`, { instance_uuid: "uuid-2", off: null }, /^off: must be boolean/],
    ["routers", { uuid: ["uuid-1"] }, /^uuid: must be string/],
    ["sharding/cfg", { bucket_count: 0 }, /bucket_count/],
    ["sharding/cfg", { bucket_count: "many" }, /bucket_count/],
  ])("POST %s with %j is a bad request and changes nothing", async (path, body, says) => {
    await post("replicaset", { uuid: SET, replicaset: BOTH.slice(0, 1) });
    const before = api.registry.state.index;
    const response = await post(path, body);
    expect(response).toMatchObject({ status: 400, json: { error: { code: 1 }, data: {}, status: false } });
    expect(response.json.error.details).toMatch(says);
    expect(api.registry.state.index).toBe(before);
  });
});

describe("errors that the reference names for replica sets", () => {
  const one = (uuid: string): object => ({ replicaset: [{ uuid, master: true }] });
  type Call = readonly ["GET" | "POST" | "PUT" | "DELETE", string, object?];
  const ERROR_CASES: readonly (readonly [Call, number, number, string])[] = [
    [["POST", "replicaset", { uuid: SET, ...one("uuid-1") }], 409, 121, "replicaset_exists"],
    [["POST", "replicaset", { replicaset: [] }], 400, 123, "replicaset_empty"],
    [["POST", "replicaset", one("uuid-3")], 404, 113, "node_not_registered"],
    [["POST", "replicaset", one("uuid-1")], 409, 114, "node_in_use"],
    [["PUT", `replicaset/${SET}`, { replicaset: [] }], 400, 123, "replicaset_empty"],
    [["PUT", "replicaset/none", one("uuid-2")], 404, 122, "replicaset_not_found"],
    [["PUT", `replicaset/${SET}`, one("uuid-3")], 404, 113, "node_not_registered"],
    [["PUT", `replicaset/${SET}`, one("uuid-2")], 409, 114, "node_in_use"],
    [["GET", "replicaset/none"], 404, 122, "replicaset_not_found"],
    [["DELETE", "replicaset/none"], 404, 122, "replicaset_not_found"],
    [["POST", "replicaset/none/master", { instance_uuid: "uuid-1" }], 404, 122, "replicaset_not_found"],
    [["POST", `replicaset/${SET}/master`, { instance_uuid: "uuid-3" }], 404, 113, "node_not_registered"],
    [["POST", `replicaset/${SET}/master`, { hostname_name: "a:b" }], 404, 113, "node_not_registered"],
    [["POST", `replicaset/${SET}/master`, { instance_uuid: "uuid-2" }], 400, 124, "node_not_in_replicaset"],
    [["POST", "replicaset/none/node", { instance_uuid: "uuid-1" }], 404, 122, "replicaset_not_found"],
    [["POST", `replicaset/${SET}/node`, { instance_uuid: "uuid-3" }], 404, 113, "node_not_registered"],
    [["POST", `replicaset/${SET}/node`, { instance_uuid: "uuid-2" }], 409, 114, "node_in_use"],
    [["DELETE", "registry/node/uuid-1"], 409, 114, "node_in_use"],
  ];

  test.each(ERROR_CASES)("%j: %i, %i, %s", async ([method, path, body], status, code, message) => {
    await post("replicaset", { uuid: SET, ...one("uuid-1") });
    await post("replicaset", { uuid: "other", ...one("uuid-2") });
    const before = (await get("replicaset")).text;
    const reply = await api.call(method, `/api/v1/${path}`, body);
    expect(reply).toMatchObject({ status, json: { error: { code, message }, data: {}, status: false } });
    expect((await get("replicaset")).text).toBe(before);
  });

  test.each([
    ["two primaries", [BOTH[0], { uuid: "uuid-2", master: true }]],
    ["no primary", [{ uuid: "uuid-1" }]],
    ["a disabled primary", [{ uuid: "uuid-1", master: true, off: true }]],
    ["a duplicate node", [BOTH[0], { uuid: "uuid-1" }]],
  ])("rejects a replica set with %s", async (_what, replicaset) => {
    expect(await post("replicaset", { replicaset })).toMatchObject({
      status: 400,
      json: { error: { code: 1, details: expect.stringMatching(/^replicaset: /) } },
    });
  });
});

describe("Setting up configuration versions", () => {
  test("POST increments the version and GET returns it", async () => {
    expect((await get("version")).json).toEqual(ok({ version: 0 }));
    for (const version of [1, 2]) {
      expect((await post("version")).json).toEqual(ok({ version }));
      expect((await get("version")).json).toEqual(ok({ version }));
    }
  });

  test("an invalid configuration returns cfg_error and creates no version", async () => {
    await post("version");
    await put("registry/node/uuid-2", { uri: "tnt1.public.i:3301" });
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    expect(await post("version")).toMatchObject({
      status: 400,
      json: {
        error: {
          code: 131,
          message: "cfg_error",
          details: "the uri of the node uuid-2: is already used by node uuid-1",
        },
      },
    });
    expect((await get("version")).json).toEqual(ok({ version: 1 }));
    await put("registry/node/uuid-2", { uri: "tnt2.public.i:3301" });
    expect((await post("version")).json).toEqual(ok({ version: 2 }));
  });

  test("changes are staged until the next version", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    await post("version");
    expect((await get("version/diff")).json).toEqual(ok({ version: 1, changes: [], warnings: [] }));
    await put("registry/node/uuid-1", { cfg: { listen: "0.0.0.0:3301", readahead: 1 } });
    await post("routers", { uuid: "uuid-2" });
    await drop("zone/2");
    expect((await get("version/diff")).json.data.changes).toEqual([
      { what: "zones", id: "2", op: "remove", fields: [] },
      { what: "nodes", id: "uuid-1", op: "change", fields: ["cfg.memtx_memory", "cfg.readahead"] },
      { what: "routers", id: "uuid-2", op: "add", fields: [] },
    ]);
    const { data } = (await get("version/1")).json;
    expect(data).toMatchObject({
      version: 1,
      nodes: { "uuid-1": { cfg: { memtx_memory: 100000 } } },
      routers: [],
      replicasets: { [SET]: { "uuid-1": { master: true } } },
    });
  });

  test("rollback creates a new version and stages the restored configuration", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    await post("version");
    await post("clean/all");
    await post("version");
    expect((await get("registry/node")).json).toEqual(ok({}));
    expect((await post("version/1/rollback")).json).toEqual(ok({ version: 3 }));
    expect((await get("version/3")).json.data).toMatchObject({ restores: 1, replicasets: { [SET]: {} } });
    expect((await get("version/diff")).json.data.changes).toEqual([]);
    expect(Object.keys((await get("registry/node")).json.data as object)).toEqual(["uuid-1", "uuid-2"]);
  });

  test.each(["0", "7", "01", "x", "__proto__"])("returns 404 for version %s", async (version) => {
    expect((await get(`version/${version}`)).status).toBe(404);
    expect((await post(`version/${version}/rollback`)).status).toBe(404);
  });
});

describe("Configuring sharding", () => {
  test("POST without a body, then GET, returns a vshard configuration", async () => {
    expect((await get("sharding/cfg")).json).toEqual(ok({}));
    await post("zones/weights", { weights: { 1: { 2: 10 }, 2: { 1: 10 } } });
    await put("registry/node/uuid-2", { zone_id: 2 });
    await post("replicaset", { uuid: SET, replicaset: [BOTH[0], { uuid: "uuid-2" }] });
    expect((await post("sharding/cfg")).json).toEqual(ok({}));
    const replicas = {
      "uuid-1": { uri: "user1:pass1@tnt1.public.i:3301", name: "tnt1", master: true, zone: "1" },
      "uuid-2": { uri: "user1:pass1@tnt2.public.i:3301", name: "tnt2", zone: "2" },
    };
    const weights = { 1: { 2: 10 }, 2: { 1: 10 } };
    const all = { bucket_count: 3000, weights, sharding: { [SET]: { weight: 1, replicas } } };
    expect((await get("sharding/cfg")).json).toEqual(ok(all));
    expect((await get("sharding/cfg?role=router&uuid=uuid-2")).json).toEqual(ok({ ...all, zone: "2" }));
    const { text } = await get("sharding/cfg?role=storage");
    expect(text).toContain('"bucket_count":3000');
    expect(text).not.toMatch(/zone|weights/);
  });

  const buckets = async (): Promise<number> => (await get("sharding/cfg")).json.data.bucket_count;
  const refused = {
    status: 400,
    json: {
      error: {
        message: "cfg_error",
        details:
          'bucket_count: must stay 100, the number that the data was spread over; to use 200, delete the data of all storages and stage it with "force": true',
      },
    },
  };

  test("bucket_count is locked once applied to a storage", async () => {
    await post("sharding/cfg", { bucket_count: 50 });
    await post("version");
    await post("sharding/cfg", { bucket_count: 100 });
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    expect((await post("version")).json).toEqual(ok({ version: 2 }));
    await post("sharding/cfg", { bucket_count: 200 });
    expect(await post("version")).toMatchObject(refused);
    expect((await get("version")).json).toEqual(ok({ version: 2 }));
    expect((await get("sharding/cfg?version=1")).json.data.bucket_count).toBe(50);
  });

  test("bucket_count stays locked after clean, unsharded versions and rollback", async () => {
    await post("sharding/cfg", { bucket_count: 50 });
    await post("version");
    await post("sharding/cfg", { bucket_count: 100 });
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    await post("version");
    await post("clean/all");
    await post("version");
    await post("sharding/cfg", { bucket_count: 200 });
    expect(await post("version")).toMatchObject(refused);
    await post("clean/cfg");
    await post("sharding/cfg");
    expect(await buckets(), "the default is what the data has").toBe(100);
    expect((await post("version/1/rollback")).status).toBe(200);
    expect(await buckets()).toBe(100);
  });

  test("force permits one change of bucket_count", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    await post("sharding/cfg", { bucket_count: 100 });
    await post("version");
    await post("sharding/cfg", { bucket_count: 200, force: true });
    await post("sharding/cfg");
    expect((await post("version")).json).toEqual(ok({ version: 2 }));
    await post("sharding/cfg", { bucket_count: 100 });
    expect((await post("version")).status).toBe(400);
  });
});

describe("Resetting cluster configuration", () => {
  test("clean/cfg keeps nodes, clean/all removes them, and both keep zones", async () => {
    await post("replicaset", { uuid: SET, replicaset: BOTH });
    await post("routers", { uuid: "uuid-1" });
    await post("sharding/cfg");
    expect((await post("clean/cfg")).json).toEqual(ok({}));
    expect((await get("replicaset")).json).toEqual(ok({}));
    expect((await get("routers")).json).toEqual(ok([]));
    expect((await get("sharding/cfg")).json).toEqual(ok({}));
    expect(Object.keys((await get("registry/node")).json.data as object)).toHaveLength(2);
    expect((await post("clean/all")).json).toEqual(ok({}));
    expect((await get("registry/node")).json).toEqual(ok({}));
    expect((await get("registry/nodes/new")).json.data).toHaveLength(3);
    expect((await get("zone")).json.data).toHaveLength(2);
  });
});
