import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { OrchestratorFixture } from "./orchestrator-fixture.ts";

// Covers, in order, every example in the supported part of the Orchestrator API reference. Bodies are compared as
// values because key order varies between samples. Misprints are noted in the tests.

let api: OrchestratorFixture;
beforeEach(async () => void (api = await OrchestratorFixture.start()));
afterEach(() => api.close());

/** Wraps `data` in the orchestrator API's success envelope. */
const ok = (data: unknown): unknown => ({ error: { code: 0, message: "ok" }, data, status: true });

async function zones(...names: readonly string[]): Promise<void> {
  for (const name of names) expect((await api.call("POST", "/api/v1/zone", { name })).status).toBe(200);
}

const WEIGHTS = {
  "1": { "2": 10, "3": 11 },
  "2": { "1": 10, "3": 12 },
  "3": { "1": 11, "2": 12 },
};

const NODE_2 = {
  zone_id: 1,
  uuid: "uuid-2",
  uri: "tnt2.public.i:3301",
  user: "user1:pass1",
  repl_user: "repl_user1:repl_pass1",
  cfg: { listen: "0.0.0.0:3301" },
};

describe("Configuring the zones", () => {
  test("POST /api/v1/zone", async () => {
    // Misprint in the reference: the sample creates "zone 1" but shows the response for "zone 2".
    const first = await api.call("POST", "/api/v1/zone", { name: "zone 1" });
    const second = await api.call("POST", "/api/v1/zone", { name: "zone 2" });
    expect(first).toMatchObject({ status: 200, json: ok({ id: 1, name: "zone 1" }) });
    expect(second).toMatchObject({ status: 200, json: ok({ id: 2, name: "zone 2" }) });
    expect(second.text).toBe(
      '{"error":{"code":0,"message":"ok"},"data":{"id":2,"name":"zone 2"},"status":true}',
    );
    expect(second.headers["content-type"]).toBe("application/json; charset=utf-8");
  });

  test("GET /api/v1/zone", async () => {
    await zones("zone 11", "zone 2");
    const all = await api.call("GET", "/api/v1/zone");
    expect(all.status).toBe(200);
    expect(all.text).toBe(
      '{"error":{"code":0,"message":"ok"},"data":[{"id":1,"name":"zone 11"},{"id":2,"name":"zone 2"}],"status":true}',
    );
  });

  test("GET /api/v1/zone with no zones", async () => {
    expect((await api.call("GET", "/api/v1/zone")).json).toEqual(ok([]));
  });

  test("GET /api/v1/zone/{zone_id}: the same list, with the specified zone", async () => {
    await zones("zone 11", "zone 2");
    expect((await api.call("GET", "/api/v1/zone/2")).json).toEqual(ok([{ id: 2, name: "zone 2" }]));
  });

  test("PUT /api/v1/zone/{zone_id}", async () => {
    await zones("zone 1", "zone 2");
    const put = await api.call("PUT", "/api/v1/zone/2", { name: "zone 22" });
    expect(put.text).toBe('{"error":{"code":0,"message":"ok"},"data":{},"status":true}');
    expect((await api.call("GET", "/api/v1/zone/2")).json).toEqual(ok([{ id: 2, name: "zone 22" }]));
  });

  test("DELETE /api/v1/zone/{zone_id}", async () => {
    await zones("zone 1");
    const gone = await api.call("DELETE", "/api/v1/zone/1");
    expect(gone).toMatchObject({ status: 200, json: ok({}) });
    expect((await api.call("GET", "/api/v1/zone")).json).toEqual(ok([]));
  });
});

describe("Configuring the zone weights", () => {
  test("POST and GET /api/v1/zones/weights", async () => {
    await zones("a", "b", "c");
    expect((await api.call("GET", "/api/v1/zones/weights")).json).toEqual(ok({}));
    const post = await api.call("POST", "/api/v1/zones/weights", { weights: WEIGHTS });
    expect(post).toMatchObject({ status: 200, json: ok({}) });
    const get = await api.call("GET", "/api/v1/zones/weights");
    expect(get.status).toBe(200);
    expect(get.text).toBe(
      '{"error":{"code":0,"message":"ok"},"data":{"1":{"2":10,"3":11},"2":{"1":10,"3":12},"3":{"1":11,"2":12}},"status":true}',
    );
  });
});

test("accepts a one-way weight with a warning", async () => {
  await zones("a", "b");
  const post = await api.call("POST", "/api/v1/zones/weights", { weights: { 1: { 2: 5 }, 2: { 2: 0 } } });
  const warnings = ["zone 1 has a weight to zone 2, but zone 2 has no weight to zone 1"];
  expect(post).toMatchObject({ status: 200, json: ok({ warnings }) });
  expect((await api.call("GET", "/api/v1/version/diff")).json.data.warnings).toEqual(warnings);
});

describe("Configuring registry", () => {
  test("GET /api/v1/registry/nodes/new: every agent that is not registered", async () => {
    await zones("a");
    for (const n of [1, 3]) await api.call("POST", "/api/v1/registry/node", { ...NODE_2, uuid: `uuid-${n}` });
    const detected = await api.call("GET", "/api/v1/registry/nodes/new");
    expect(detected.status).toBe(200);
    expect(detected.text).toBe(
      '{"error":{"code":0,"message":"ok"},"data":[{"uuid":"uuid-2","hostname":"tnt2.public.i","name":"tnt2"}],"status":true}',
    );
  });

  test("POST /api/v1/registry/node", async () => {
    await zones("a");
    const post = await api.call("POST", "/api/v1/registry/node", NODE_2);
    expect(post.text).toBe('{"error":{"code":0,"message":"ok"},"data":{},"status":true}');
    const detected = await api.call("GET", "/api/v1/registry/nodes/new");
    expect(detected.json.data.map(({ uuid }: { uuid: string }) => uuid)).toEqual(["uuid-1", "uuid-3"]);
  });

  test("PUT, then GET /api/v1/registry/node: the sample with two nodes", async () => {
    await zones("a");
    await api.call("POST", "/api/v1/registry/node", { ...NODE_2, uuid: "uuid-1", uri: "tnt1.public.i:3301" });
    await api.call("POST", "/api/v1/registry/node", NODE_2);
    const put = await api.call("PUT", "/api/v1/registry/node/uuid-1", {
      zone_id: 1,
      repl_user: "repl_user2:repl_pass2",
      cfg: { listen: "0.0.0.0:3301", memtx_memory: 100000 },
    });
    expect(put).toMatchObject({ status: 200, json: ok({}) });
    const all = await api.call("GET", "/api/v1/registry/node");
    expect(all.status).toBe(200);
    expect(all.headers["content-type"]).toBe("application/json; charset=utf-8");
    expect(all.json).toEqual(
      ok({
        "uuid-1": {
          user: "user1:pass1",
          hostname: "tnt1.public.i",
          repl_user: "repl_user2:repl_pass2",
          uri: "tnt1.public.i:3301",
          zone_id: 1,
          name: "tnt1",
          cfg: { listen: "0.0.0.0:3301", memtx_memory: 100000 },
          zone: 1,
        },
        // The reference sample has `zone_id` for uuid-1 but omits it for uuid-2; muster returns it for both.
        "uuid-2": {
          user: "user1:pass1",
          hostname: "tnt2.public.i",
          name: "tnt2",
          uri: "tnt2.public.i:3301",
          repl_user: "repl_user1:repl_pass1",
          zone_id: 1,
          cfg: { listen: "0.0.0.0:3301" },
          zone: 1,
        },
      }),
    );
    // Compare the node with the most fields byte for byte, in the sample's key order.
    expect(all.text).toContain(
      '"uuid-1":{"user":"user1:pass1","hostname":"tnt1.public.i","repl_user":"repl_user2:repl_pass2",' +
        '"uri":"tnt1.public.i:3301","zone_id":1,"name":"tnt1","cfg":{"listen":"0.0.0.0:3301","memtx_memory":100000},"zone":1}',
    );
  });

  test("GET /api/v1/registry/node with no nodes", async () => {
    expect((await api.call("GET", "/api/v1/registry/node")).json).toEqual(ok({}));
  });

  test("GET /api/v1/registry/node/{node_uuid}: the same map, with this node only", async () => {
    await zones("a");
    await api.call("POST", "/api/v1/registry/node", NODE_2);
    await api.call("POST", "/api/v1/registry/node", {
      uuid: "uuid-1",
      zone_id: 1,
      uri: "tnt1.public.i:3301",
    });
    expect((await api.call("GET", "/api/v1/registry/node/uuid-2")).json).toEqual(
      ok({
        "uuid-2": {
          user: "user1:pass1",
          hostname: "tnt2.public.i",
          repl_user: "repl_user1:repl_pass1",
          uri: "tnt2.public.i:3301",
          zone_id: 1,
          name: "tnt2",
          cfg: { listen: "0.0.0.0:3301" },
          zone: 1,
        },
      }),
    );
    // Unset logins are omitted from the response.
    expect((await api.call("GET", "/api/v1/registry/node/uuid-1")).json.data["uuid-1"]).toEqual({
      hostname: "tnt1.public.i",
      uri: "tnt1.public.i:3301",
      zone_id: 1,
      name: "tnt1",
      cfg: {},
      zone: 1,
    });
  });

  test("DELETE /api/v1/registry/node/{node_uuid}: the node is detected again", async () => {
    await zones("a");
    await api.call("POST", "/api/v1/registry/node", NODE_2);
    expect(await api.call("DELETE", "/api/v1/registry/node/uuid-2")).toMatchObject({
      status: 200,
      json: ok({}),
    });
    expect((await api.call("GET", "/api/v1/registry/node")).json).toEqual(ok({}));
    expect((await api.call("GET", "/api/v1/registry/nodes/new")).json.data).toHaveLength(3);
  });

  test("GET /api/v1/registry/node reflects accepted changes and no rejected ones", async () => {
    const uris = async (): Promise<string[]> => {
      const { json } = await api.call("GET", "/api/v1/registry/node");
      return Object.entries(json.data as Record<string, { uri: string }>).map(
        ([uuid, { uri }]) => `${uuid} ${uri}`,
      );
    };
    await zones("a");
    await api.call("POST", "/api/v1/registry/node", { ...NODE_2, uuid: "uuid-3", uri: "c:1" });
    expect(await uris()).toEqual(["uuid-3 c:1"]);
    await api.call("POST", "/api/v1/registry/node", { ...NODE_2, uuid: "uuid-1", uri: "a:1" });
    expect(await uris()).toEqual(["uuid-1 a:1", "uuid-3 c:1"]);
    await api.call("PUT", "/api/v1/registry/node/uuid-3", { uri: "c:2" });
    expect(await uris()).toEqual(["uuid-1 a:1", "uuid-3 c:2"]);
    await api.call("PUT", "/api/v1/registry/node/uuid-3", { uri: "c:3", zone_id: 9 });
    await zones("b");
    expect(await uris()).toEqual(["uuid-1 a:1", "uuid-3 c:2"]);
    await api.call("DELETE", "/api/v1/registry/node/uuid-1");
    expect(await uris()).toEqual(["uuid-3 c:2"]);
  });
});
