import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { READS_REGISTRY } from "#agent/api/http/access-control.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { HTTP_BODY_BYTES_MAX, HTTP_URL_BYTES_MAX } from "#shared/lib/limits.ts";
import { ADMIN, FakeApi, SELF_PEER } from "#test/support/fakes/fake-api.ts";

/** A new cluster has one log entry. */
const INDEX = 1;

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

function get(url: string, headers: Record<string, string> = {}) {
  return api.app.inject({ method: "GET", url, headers: { ...ADMIN, ...headers } });
}

/** One authenticated read path for each dialect under test. */
const READS = ["/v1/bootstrap", "/api/v1/registry/node", "/muster/v1/members"];

describe("freshness headers", () => {
  test.each(READS)("are set on %s", async (path) => {
    const { headers } = await get(path);
    expect(headers["x-muster-index"]).toBe(String(INDEX));
    expect(headers["x-muster-leader"]).toBe("host-1.example");
    expect(headers["x-muster-age-ms"]).toBe("0");
  });

  test("are set on error responses", async () => {
    api.registry.quorum = false;
    const response = await get("/muster/v1/members?consistency=linearizable");
    expect([response.statusCode, response.headers["x-muster-index"]]).toEqual([503, String(INDEX)]);
  });

  test("name a non-member leader by peer id, and omit an unknown age or leader", async () => {
    const status = api.registry.status.bind(api.registry);
    api.registry.status = () => ({ ...status(), leader: "12D3KooWGone", ageMs: null });
    const { headers } = await get("/muster/v1/members");
    expect([headers["x-muster-leader"], headers["x-muster-age-ms"]]).toEqual(["12D3KooWGone", undefined]);
    api.registry.status = () => ({ ...status(), leader: null });
    expect((await get("/muster/v1/members")).headers).not.toHaveProperty("x-muster-leader");
  });

  test("carry the index at the time of the read", async () => {
    // Apply another write between the handler's read and the response.
    api.app.addHook("preSerialization", async () => {
      if (api.registry.state.index === INDEX) await api.addMember();
    });
    const response = await get("/muster/v1/members");
    expect(api.registry.state.index).toBe(INDEX + 1);
    expect(response.json().members).toHaveLength(1);
    expect(response.headers["x-muster-index"]).toBe(String(INDEX));
  });

  test("carry a write's index", async () => {
    const write = await api.app.inject({
      method: "POST",
      url: "/api/v1/zone",
      payload: { name: "z" },
      headers: ADMIN,
    });
    expect(write.headers["x-muster-index"]).toBe(String(api.registry.state.index));
  });

  test("are omitted for unauthenticated clients", async () => {
    const response = await api.app.inject({ method: "GET", url: "/muster/v1/members" });
    expect(Object.keys(response.headers).filter((name) => name.startsWith("x-muster"))).toEqual([]);
  });
});

describe("read consistency parameters", () => {
  test.each(READS)("%s accepts consistency and min_index", async (path) => {
    for (const query of [
      "consistency=stale",
      "consistency=default",
      "consistency=linearizable",
      "min_index=1",
      "min_index=0&wait=500ms",
      "consistency=linearizable&min_index=1&wait=10m",
    ]) {
      expect([query, (await get(`${path}?${query}`)).statusCode]).toEqual([query, 200]);
    }
  });

  test.each(READS)("%s rejects invalid values", async (path) => {
    for (const query of [
      "consistency=strong",
      "min_index=-1",
      "min_index=1.5",
      "min_index=x",
      "min_index=1&min_index=2",
      "min_index=1&wait=5",
      "min_index=1&wait=11m",
      "min_index=1&wait=-1s",
    ]) {
      expect([query, (await get(`${path}?${query}`)).statusCode]).toEqual([query, 400]);
    }
  });

  test("linearizable uses a read barrier and returns 503 without a quorum", async () => {
    let barriers = 0;
    const readBarrier = api.registry.readBarrier.bind(api.registry);
    api.registry.readBarrier = () => {
      barriers += 1;
      return readBarrier();
    };
    await get("/v1/bootstrap?consistency=linearizable");
    await get("/v1/bootstrap?consistency=default");
    expect(barriers).toBe(1);
    api.registry.quorum = false;
    const redis = await get("/v1/bootstrap?consistency=linearizable");
    expect([redis.statusCode, redis.json().error_code, redis.headers["retry-after"]]).toEqual([
      503,
      "quorum_lost",
      "1",
    ]);
    const orchestrator = await get("/api/v1/registry/node?consistency=linearizable");
    expect([orchestrator.statusCode, orchestrator.json().status]).toEqual([503, false]);
    expect((await get("/v1/bootstrap?consistency=stale")).statusCode).toBe(200);
  });

  test("min_index waits for the index, up to the given timeout", async () => {
    const waits: unknown[] = [];
    api.registry.waitForIndex = async (index: number, options?: { readonly timeoutMs: number }) => {
      waits.push([index, options?.timeoutMs]);
      await api.addMember();
      return index;
    };
    const response = await get(`/muster/v1/members?min_index=${INDEX + 1}&wait=500ms`);
    expect(waits).toEqual([[INDEX + 1, 500]]);
    expect(response.json().members).toHaveLength(2);
    expect(response.headers["x-muster-index"]).toBe(String(INDEX + 1));
    await get(`/muster/v1/members?min_index=${INDEX + 2}`);
    expect(waits[1]).toEqual([INDEX + 2, 5000]);
  });

  test("returns 503 if the index is not reached in time", async () => {
    const response = await get("/muster/v1/members?min_index=99&wait=1ms");
    expect([response.statusCode, response.json().error]).toEqual([
      503,
      {
        code: "index_not_reached",
        message: `this agent's registry is at index ${INDEX} and has not reached index 99 yet; try again`,
        facts: { index: INDEX, wanted: 99 },
      },
    ]);
  });

  test("authenticates before waiting", async () => {
    const url = "/muster/v1/members?min_index=99&wait=10m";
    expect((await api.app.inject({ method: "GET", url })).statusCode).toBe(401);
  });
});

describe("limits and error formats", () => {
  const FORMS = [
    ["/v1/nothing", "error_code"],
    ["/api/v1/nothing", "status"],
    ["/muster/v1/nothing", "error"],
    ["/nothing", "error"],
    ["/v1x", "error"],
  ] as const;
  test.each(FORMS)("%s returns 404 in its dialect's format", async (path, key) => {
    const response = await get(path);
    expect(response.statusCode).toBe(404);
    expect(response.json()).toHaveProperty(key);
  });

  test("a 404 outside all dialects also has Ganeti's error fields", async () => {
    const response = await get("/nothing");
    expect(response.json()).toMatchObject({
      error: { code: "not_found" },
      code: 404,
      message: expect.any(String),
      explain: expect.any(String),
    });
  });

  test("each dialect returns 405 with Allow", async () => {
    for (const url of ["/v1/bootstrap", "/api/v1/zone", "/muster/v1/members"]) {
      const response = await api.app.inject({ method: "PATCH", url, headers: ADMIN });
      expect([url, response.statusCode]).toEqual([url, 405]);
      expect(response.headers["allow"]).toMatch(/GET|POST/);
    }
  });

  test("a path that cannot be decoded is 400 in its dialect's form", async () => {
    const response = await get("/api/v1/zone/%zz");
    expect([response.statusCode, response.json().status]).toEqual([400, false]);
  });

  test("an oversized body returns 413", async () => {
    const payload = JSON.stringify({ name: "x".repeat(HTTP_BODY_BYTES_MAX) });
    const response = await api.app.inject({ method: "POST", url: "/api/v1/zone", payload, headers: ADMIN });
    expect([response.statusCode, response.json().error.message]).toEqual([413, "too_large"]);
  });

  test("an overlong URL returns 413", async () => {
    const response = await get(`/muster/v1/members?x=${"y".repeat(HTTP_URL_BYTES_MAX)}`);
    expect([response.statusCode, response.json().error.code]).toEqual([413, "too_large"]);
  });

  test("a body is never coerced", async () => {
    for (const payload of [{ name: 5 }, { name: true }, { name: null }, { name: ["z"] }, "z"]) {
      const response = await api.app.inject({
        method: "POST",
        url: "/api/v1/zone",
        payload: JSON.stringify(payload),
        headers: ADMIN,
      });
      expect(response.statusCode).toBe(400);
    }
  });

  test("limits body nesting to 64 levels", async () => {
    for (const [levels, rule] of [
      [64, "must be object"],
      [65, "must not nest deeper than 64 levels"],
    ] as const) {
      const payload = "[".repeat(levels) + "]".repeat(levels);
      const response = await api.app.inject({ method: "POST", url: "/api/v1/zone", payload, headers: ADMIN });
      expect([response.statusCode, response.json().error.details]).toEqual([
        400,
        expect.stringContaining(rule),
      ]);
    }
  });

  test("echoes a valid request id and replaces an invalid one", async () => {
    expect((await get("/muster/v1/members", { "x-request-id": "abc-1" })).headers["x-request-id"]).toBe(
      "abc-1",
    );
    const made = (await get("/muster/v1/members", { "x-request-id": "a b" })).headers["x-request-id"];
    expect(made).toMatch(/^[0-9a-f-]{36}$/);
  });

  test("headers forbid caching, framing and MIME sniffing", async () => {
    const { headers } = await get("/muster/v1/members");
    expect(headers["cache-control"]).toBe("no-store");
    expect(headers["x-content-type-options"]).toBe("nosniff");
    expect(headers["content-security-policy"]).toContain("frame-ancestors 'none'");
  });

  test("an unexpected error returns 500 with a logged incident id", async () => {
    api.membership.view = () => {
      throw new TypeError("secret detail");
    };
    await api.addMember();
    const response = await get("/muster/v1/members");
    expect(response.statusCode).toBe(500);
    expect(response.body).not.toContain("secret detail");
    const [line] = api.log.matching("request failed");
    const { incident, err } = (line?.fields ?? {}) as { incident: string; err: Error };
    expect(response.json().error.facts).toEqual({ incident });
    expect(err.message).toBe("secret detail");
  });

  test("the request log has user and path but no secrets", async () => {
    await get("/muster/v1/members");
    await get("/muster/v1/members?token=hush");
    const [line] = api.log.matching("request");
    expect(line?.level).toBe("debug");
    expect(line?.fields).toMatchObject({
      request: expect.any(String),
      method: "GET",
      path: "/muster/v1/members",
      status: 200,
      user: "admin",
      from: "127.0.0.1",
    });
    const all = JSON.stringify(api.log.lines);
    expect(all).not.toContain("hush");
    expect(all).not.toContain(ADMIN.authorization.slice(6));
  });

  test("logs health probes at debug level even when not ready", async () => {
    const status = api.registry.status();
    api.registry.status = () => ({ ...status, halted: "entry 7 is of a type this version does not know" });
    expect((await get("/muster/v1/health/ready")).statusCode).toBe(503);
    expect((await get("/muster/v1/health/live")).statusCode).toBe(200);
    expect(api.log.matching("request").map(({ level }) => level)).toEqual(["debug", "debug"]);
  });

  test("startup fails if a route declares no gate", async () => {
    api.app.onServer((app) => app.get("/forgotten", async () => "x"));
    await expect(api.app.ready()).rejects.toThrow("GET /forgotten declares no gate");
  });

  test("startup fails if a route is under another dialect's path", async () => {
    api.app.onServer((app) => app.get("/2/elsewhere", { config: { gate: READS_REGISTRY } }, async () => "x"));
    await expect(api.app.ready()).rejects.toThrow("/2/elsewhere is a path of another server");
  });

  test("registers a dialect's routes once, on first use, for any path spelling", async () => {
    const routes: string[] = [];
    api.app.addHook("onRoute", ({ url }) => void routes.push(url));
    expect((await get("/muster/v1/health/live")).statusCode).toBe(200);
    expect(routes.filter((url) => !url.startsWith("/muster/"))).toEqual([]);
    const responses = await Promise.all(["/version", "//version", "/%76ersion?a=/v1"].map((url) => get(url)));
    expect(responses.map(({ body }) => body.trim())).toEqual(["2", "2", "2"]);
    expect(routes.filter((url) => url === "/version" || url.startsWith("/v1"))).toEqual(["/version"]);
  });

  test("an AppError is returned in the dialect's format", async () => {
    api.registry.submit = () => Promise.reject(new AppError("outcome_unknown", { key: "k-9" }));
    const response = await api.app.inject({
      method: "DELETE",
      url: `/muster/v1/members/${SELF_PEER}`,
      headers: ADMIN,
    });
    expect([response.statusCode, response.json().error.facts]).toEqual([504, { key: "k-9" }]);
  });
});

describe("ambiguous or unprintable bodies", () => {
  test.each([
    [
      "invalid UTF-8",
      Buffer.from([0x7b, 0x22, 0x6e, 0x61, 0x6d, 0x65, 0x22, 0x3a, 0x22, 0xff, 0x22, 0x7d]),
      "must be UTF-8",
    ],
    ["a __proto__ key", Buffer.from('{"__proto__":{},"name":"x"}'), "must not have the keys __proto__"],
    ["a blank name", Buffer.from('{"name":"   "}'), "must NOT have fewer than 1 characters"],
    ["a control character", Buffer.from('{"name":"a\\u0000b"}'), "must be visible text"],
    ["half a surrogate pair", Buffer.from('{"name":"\\ud800"}'), "must be visible text"],
    ["a bidi override", Buffer.from('{"name":"a\\u202eb"}'), "must be visible text"],
  ])("%s: returns 400 with the violated rule", async (_what, payload, rule) => {
    const response = await api.app.inject({ method: "POST", url: "/api/v1/zone", headers: ADMIN, payload });
    expect(response.statusCode).toBe(400);
    expect(response.json().status).toBe(false);
    expect(response.body).toContain(rule);
    expect(api.registry.state.zones.size).toBe(0);
  });
});
