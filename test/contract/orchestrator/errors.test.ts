import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { OrchestratorFixture, type OrchestratorResponse } from "./orchestrator-fixture.ts";

// Covers every error in the supported part of the Orchestrator API reference, and generic request errors. The reference
// defines only the names; their place in the body, status and code are defined in docs/reference/api/COMMON.md.

let api: OrchestratorFixture;
beforeEach(async () => {
  api = await OrchestratorFixture.start();
  for (const name of ["one", "two", "empty"]) await api.call("POST", "/api/v1/zone", { name });
  await api.call("POST", "/api/v1/registry/node", { ...NODE, uuid: "uuid-1" });
});
afterEach(() => api.close());

const NODE = { zone_id: 1, uuid: "uuid-2", uri: "tnt2.public.i:3301", cfg: {} };

/** Returns the expected error response. If `details` is omitted, any sentence matches. */
function failure(status: number, code: number, message: string, details?: string): object {
  const sentence: unknown = details ?? expect.stringMatching(/\w+ \w+/);
  return { status, json: { error: { code, message, details: sentence }, data: {}, status: false } };
}

interface ErrorCase {
  readonly call: readonly ["GET" | "POST" | "PUT" | "DELETE", string, unknown?];
  readonly gives: object;
  readonly because: string;
}

describe("errors that the reference names", () => {
  const ERROR_CASES: readonly ErrorCase[] = [
    {
      call: ["POST", "/api/v1/zone", { name: "one" }],
      because: "the specified zone already exists",
      gives: failure(409, 101, "zone_exists", "the zone one already exists"),
    },
    {
      call: ["GET", "/api/v1/zone/9"],
      because: "the specified zone is not found",
      gives: failure(404, 102, "zone_not_found", "the zone 9 does not exist"),
    },
    {
      call: ["PUT", "/api/v1/zone/9", { name: "nine" }],
      because: "the specified zone is not found",
      gives: failure(404, 102, "zone_not_found"),
    },
    {
      call: ["DELETE", "/api/v1/zone/9"],
      because: "the specified zone is not found",
      gives: failure(404, 102, "zone_not_found"),
    },
    {
      call: ["DELETE", "/api/v1/zone/1"],
      because: "the specified zone stores at least one node",
      gives: failure(409, 103, "zone_in_use", "the zone 1 still contains the nodes uuid-1"),
    },
    {
      call: ["POST", "/api/v1/zones/weights", { weights: { 1: { 9: 1 } } }],
      because: "a zone is missing",
      gives: failure(400, 104, "zones_weights_error", 'these zones do not exist: "9"'),
    },
    {
      call: ["POST", "/api/v1/zones/weights", { weights: { 1: { 1: 5 } } }],
      because: "a zone's self-weight is not 0",
      gives: failure(400, 104, "zones_weights_error"),
    },
    ...[[], 5, { 1: 5 }, { 1: null }, { 1: { 2: "far" } }, { 1: { 2: -1 } }].map((weights) => ({
      call: ["POST", "/api/v1/zones/weights", { weights }] as const,
      because: `the weights ${JSON.stringify(weights)} make no sense`,
      gives: failure(400, 104, "zones_weights_error"),
    })),
    {
      call: ["POST", "/api/v1/registry/node", { ...NODE, uuid: "uuid-1" }],
      because: "the specified node is already registered",
      gives: failure(409, 111, "node_already_registered", "the node uuid-1 is already registered"),
    },
    {
      call: ["POST", "/api/v1/registry/node", { ...NODE, zone_id: 9 }],
      because: "the specified zone is not found",
      gives: failure(404, 102, "zone_not_found"),
    },
    {
      call: ["POST", "/api/v1/registry/node", { ...NODE, uuid: "uuid-9" }],
      because: "the specified node is not detected",
      gives: failure(404, 112, "node_not_discovered", "the node uuid-9 has not been detected"),
    },
    ...(["PUT", "GET", "DELETE"] as const).map((method): ErrorCase => ({
      call: [method, "/api/v1/registry/node/uuid-2", method === "PUT" ? { uri: "a:1" } : undefined],
      because: "the specified node is not registered",
      gives: failure(404, 113, "node_not_registered", "the node uuid-2 is not registered"),
    })),
  ];

  test.each(ERROR_CASES)("$call.0 $call.1: $because", async ({ call, gives }) => {
    expect(await api.call(...call)).toMatchObject(gives);
  });

  test("the error envelope matches byte for byte", async () => {
    expect((await api.call("GET", "/api/v1/zone/9")).text).toBe(
      '{"error":{"code":102,"message":"zone_not_found","details":"the zone 9 does not exist"},"data":{},"status":false}',
    );
  });

  test("renaming a zone to a taken name returns zone_exists", async () => {
    expect(await api.call("PUT", "/api/v1/zone/1", { name: "two" })).toMatchObject(
      failure(409, 101, "zone_exists"),
    );
    expect((await api.call("PUT", "/api/v1/zone/1", { name: "one" })).status).toBe(200);
  });

  test("moving a node to an unknown zone returns zone_not_found", async () => {
    expect(await api.call("PUT", "/api/v1/registry/node/uuid-1", { zone_id: 9 })).toMatchObject(
      failure(404, 102, "zone_not_found"),
    );
  });
});

describe("paths", () => {
  test.each(["abc", "0", "-1", "01", "1.0", "9007199254740993", "%00", "__proto__"])(
    "the zone id %s returns zone_not_found",
    async (id) => {
      for (const method of ["GET", "DELETE"] as const) {
        expect(await api.call(method, `/api/v1/zone/${id}`)).toMatchObject(
          failure(404, 102, "zone_not_found"),
        );
      }
    },
  );

  test("a trailing slash makes no difference", async () => {
    for (const path of [
      "zone",
      "zone/1",
      "zones/weights",
      "registry/nodes/new",
      "registry/node",
      "registry/node/uuid-1",
    ]) {
      const [with_, without] = [
        await api.call("GET", `/api/v1/${path}/`),
        await api.call("GET", `/api/v1/${path}`),
      ];
      expect(without.status, path).toBe(200);
      expect(with_.text, path).toBe(without.text);
    }
    expect((await api.call("POST", "/api/v1/zone/", { name: "slash" })).status).toBe(200);
  });

  test.each(["__proto__", "constructor", "a%2Fb"])("the uuid %s gets no special treatment", async (uuid) => {
    expect(await api.call("GET", `/api/v1/registry/node/${uuid}`)).toMatchObject(
      failure(404, 113, "node_not_registered"),
    );
  });

  test("an unknown path returns 404 in the error envelope", async () => {
    expect(await api.call("GET", "/api/v1/nowhere")).toMatchObject(failure(404, 2, "not_found"));
  });

  test("an unsupported method returns 405 with Allow", async () => {
    const response = await api.call("PATCH", "/api/v1/zone/1", {});
    expect(response).toMatchObject(failure(405, 3, "method_not_allowed"));
    expect(response.headers["allow"]).toBe("DELETE, GET, HEAD, PUT");
  });
});

describe("bodies", () => {
  test.each([
    undefined,
    "application/json",
    "text/plain",
    "application/x-www-form-urlencoded",
    "application/json; charset=utf-8",
    "nonsense",
  ])("are JSON under the Content-Type %s", async (type) => {
    expect((await api.call("POST", "/api/v1/zone", { name: "typed" }, { "content-type": type })).status).toBe(
      200,
    );
  });

  interface BadBodyCase {
    readonly call: readonly ["POST" | "PUT", string, unknown?];
    readonly says: string | RegExp;
  }
  const zone = (body: unknown): BadBodyCase["call"] => ["POST", "/api/v1/zone", body];
  const node = (body: object): BadBodyCase["call"] => ["POST", "/api/v1/registry/node", { ...NODE, ...body }];
  const put = (body: unknown): BadBodyCase["call"] => ["PUT", "/api/v1/registry/node/uuid-1", body];

  test.each<BadBodyCase>([
    { call: zone("{"), says: "body: must be valid JSON" },
    { call: zone(undefined), says: /^body: must be object/ },
    { call: zone("[]"), says: "body: must be object" },
    { call: zone("null"), says: "body: must be object" },
    { call: zone("{}"), says: "name: is required" },
    { call: zone({ name: 7 }), says: "name: must be string" },
    { call: zone({ name: "" }), says: /^name: / },
    { call: zone({ name: "x".repeat(129) }), says: /^name: / },
    {
      call: zone(`{"name":${"[".repeat(65)}${"]".repeat(65)}}`),
      says: "body: must not nest deeper than 64 levels",
    },
    { call: ["PUT", "/api/v1/zone/1", {}], says: "name: is required" },
    { call: ["POST", "/api/v1/zones/weights", { 1: { 2: 3 } }], says: "weights: is required" },
    { call: node({ zone_id: "zone 1" }), says: "zone_id: must be integer" },
    { call: node({ zone_id: 1.5 }), says: "zone_id: must be integer" },
    { call: node({ uuid: undefined }), says: "uuid: is required" },
    { call: node({ uri: "" }), says: /^uri: / },
    { call: node({ user: 1 }), says: "user: must be string" },
    { call: node({ repl_user: {} }), says: "repl_user: must be string" },
    { call: node({ cfg: [] }), says: "cfg: must be object" },
    { call: node({ cfg: null }), says: "cfg: must be object" },
    { call: put({ zone_id: null }), says: "zone_id: must be integer" },
    { call: put("7"), says: "body: must be object" },
  ])("rejects %j", async ({ call, says }) => {
    const before = (await api.call("GET", "/api/v1/registry/node")).text;
    const response = await api.call(...call);
    expect(response).toMatchObject(failure(400, 1, "bad_request"));
    expect(response.json.error.details).toMatch(says);
    expect((await api.call("GET", "/api/v1/registry/node")).text).toBe(before);
  });

  test("an oversized body returns 413", async () => {
    const response = await api.call("POST", "/api/v1/zone", { name: "x".repeat(1024 * 1024) });
    expect(response).toMatchObject(failure(413, 4, "too_large"));
  });

  test("an oversized cfg returns 413", async () => {
    const response = await api.call("PUT", "/api/v1/registry/node/uuid-1", {
      cfg: { a: "x".repeat(64 * 1024) },
    });
    expect(response).toMatchObject(failure(413, 4, "too_large", "cfg is larger than 65536 bytes"));
  });

  test("a node may be sent back as it was read: fields that cannot be set are ignored", async () => {
    const node = async (): Promise<unknown> =>
      (await api.call("GET", "/api/v1/registry/node/uuid-1")).json.data["uuid-1"];
    const read = await node();
    expect((await api.call("PUT", "/api/v1/registry/node/uuid-1", read)).status).toBe(200);
    expect(await node()).toEqual(read);
  });

  test("DELETE ignores a body", async () => {
    expect((await api.call("DELETE", "/api/v1/zone/3", {})).status).toBe(200);
    expect((await api.call("DELETE", "/api/v1/zone/2", "")).status).toBe(200);
  });
});

const SET = { replicaset: [{ uuid: "uuid-1", master: true }] };

type Write = readonly [method: "POST" | "PUT" | "DELETE", path: string, body: object | undefined];

describe("access control", () => {
  const READS = [
    "zone",
    "zone/1",
    "zones/weights",
    "registry/nodes/new",
    "registry/node",
    "registry/node/uuid-1",
    "routers",
    "replicaset",
    "replicaset/status",
    "version",
    "version/diff",
    "sharding/cfg",
  ];
  const WRITES: readonly Write[] = [
    ["POST", "/api/v1/zone", { name: "x" }],
    ["PUT", "/api/v1/zone/1", { name: "x" }],
    ["DELETE", "/api/v1/zone/3", undefined],
    ["POST", "/api/v1/zones/weights", { weights: {} }],
    ["POST", "/api/v1/registry/node", NODE],
    ["PUT", "/api/v1/registry/node/uuid-1", {}],
    ["DELETE", "/api/v1/registry/node/uuid-1", undefined],
    ["POST", "/api/v1/routers", { uuid: "uuid-1" }],
    ["DELETE", "/api/v1/routers/uuid-1", undefined],
    ["POST", "/api/v1/replicaset", SET],
    ["PUT", "/api/v1/replicaset/a", SET],
    ["DELETE", "/api/v1/replicaset/a", undefined],
    ["POST", "/api/v1/replicaset/a/master", { instance_uuid: "uuid-1" }],
    ["POST", "/api/v1/replicaset/a/node", { instance_uuid: "uuid-1" }],
    ["POST", "/api/v1/version", undefined],
    ["POST", "/api/v1/version/1/rollback", undefined],
    ["POST", "/api/v1/sharding/cfg", undefined],
    ["POST", "/api/v1/clean/cfg", undefined],
    ["POST", "/api/v1/clean/all", undefined],
  ];

  test("missing or wrong credentials return 401", async () => {
    for (const authorization of [undefined, "Basic eDp5", "Bearer x"]) {
      const response: OrchestratorResponse = await api.call("GET", "/api/v1/registry/node", undefined, {
        authorization,
      });
      expect(response).toMatchObject(failure(401, 5, "unauthenticated"));
      expect(response.headers["www-authenticate"]).toContain("Basic");
      expect(response.text).not.toContain("uuid-1");
    }
    expect(await api.call("GET", "/api/v1/nowhere", undefined, { authorization: undefined })).toMatchObject(
      failure(401, 5, "unauthenticated"),
    );
  });

  test("a viewer can read", async () => {
    for (const path of READS) expect((await api.asViewer("GET", `/api/v1/${path}`)).status, path).toBe(200);
  });

  test("a viewer does not see the passwords of registered nodes; an administrator does", async () => {
    const logins = { user: "app:hush", repl_user: "hush" };
    const { uuid } = NODE;
    expect((await api.call("POST", "/api/v1/registry/node", { ...NODE, ...logins })).status).toBe(200);
    for (const path of ["/api/v1/registry/node", `/api/v1/registry/node/${uuid}`]) {
      expect((await api.call("GET", path)).json.data[uuid]).toMatchObject(logins);
      const seen = await api.asViewer("GET", path);
      expect(seen.json.data[uuid]).toMatchObject({
        user: "app:********",
        repl_user: "********",
        uri: NODE.uri,
      });
      expect(seen.text).not.toContain("hush");
    }
  });

  test.each(WRITES)("a viewer cannot %s %s", async (method, path, body) => {
    expect(await api.asViewer(method, path, body)).toMatchObject(failure(403, 6, "forbidden"));
  });

  test.each(WRITES)("without a quorum, %s %s returns quorum_lost", async (method, path, body) => {
    api.registry.quorum = false;
    const response = await api.call(method, path, body);
    expect(response).toMatchObject(failure(503, 202, "quorum_lost"));
    expect(response.json.error.details).toContain("12D3KooWMissing");
    expect(Number(response.headers["retry-after"])).toBeGreaterThan(0);
  });

  test("without a quorum, a write is rejected before its body is parsed", async () => {
    api.registry.quorum = false;
    expect(await api.call("POST", "/api/v1/zone", "{")).toMatchObject(failure(503, 202, "quorum_lost"));
  });

  test("reads succeed without a quorum", async () => {
    api.registry.quorum = false;
    for (const path of READS) expect((await api.call("GET", `/api/v1/${path}`)).status, path).toBe(200);
  });

  test("reads return not_in_cluster before bootstrap", async () => {
    api.bootstrap.state = { name: "idle" };
    expect(await api.call("GET", "/api/v1/zone")).toMatchObject(failure(503, 201, "not_in_cluster"));
  });
});

describe("idempotency keys", () => {
  const key = { "idempotency-key": "4f1d" };

  test("the same request under the same key takes effect once", async () => {
    const first = await api.call("POST", "/api/v1/zone", { name: "keyed" }, key);
    const again = await api.call("POST", "/api/v1/zone", { name: "keyed" }, key);
    expect(again).toMatchObject({ status: 200, text: first.text });
    expect((await api.call("GET", "/api/v1/zone")).json.data).toHaveLength(4);
  });

  test("another request under the key is refused", async () => {
    await api.call("POST", "/api/v1/zone", { name: "keyed" }, key);
    expect(await api.call("POST", "/api/v1/zone", { name: "other" }, key)).toMatchObject(
      failure(422, 9, "idempotency_key_reused"),
    );
  });
});

test("logins and credentials stay out of the log", async () => {
  await api.call("POST", "/api/v1/registry/node", { ...NODE, user: "u:hush", repl_user: "r:hush" });
  await api.call("POST", "/api/v1/registry/node", { ...NODE, user: "u:hush", zone_id: "hush" });
  expect(api.log.lines.length).toBeGreaterThan(0);
  expect(JSON.stringify(api.log.lines)).not.toMatch(/hush|secret/);
});
