import { PassThrough } from "node:stream";
import { gzipSync } from "node:zlib";

import { afterEach, beforeEach, expect, test } from "vitest";

import { LARGE_BODIES_MAX, LOGIN_BODY_BYTES_MAX } from "#shared/lib/limits.ts";
import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi({ identity: true });
  await api.createCluster();
});
afterEach(() => api[Symbol.asyncDispose]());

const LOGIN = "/muster/v1/session";
const post = (url: string, text: string, remoteAddress = "127.0.0.1") =>
  api.app.inject({
    method: "POST",
    url,
    remoteAddress,
    headers: { "content-encoding": "gzip" },
    payload: gzipSync(text),
  });
const query = (payload: object) =>
  api.app.inject({ method: "PUT", url: "/2/query/node", headers: ADMIN, payload });

test.each([LOGIN, "/v3/auth/tokens"])("%s decompresses no more than a login needs", async (url) => {
  const { statusCode, body } = await post(url, " ".repeat(LOGIN_BODY_BYTES_MAX + 1));
  expect([statusCode, body]).toEqual([413, expect.stringContaining(String(LOGIN_BODY_BYTES_MAX))]);
});

test("nesting is refused before parsing, except in strings, and an unknown path parses nothing", async () => {
  expect((await post(LOGIN, "[".repeat(1000))).body).toContain("must not nest deeper");
  const password = `"${"[".repeat(100)} 1e999`;
  expect((await post(LOGIN, JSON.stringify({ username: "ann", password }))).statusCode).toBe(401);
  expect((await post("/muster/nothing", "[")).statusCode).toBe(404);
});

test("limits concurrent large bodies per anonymous address", async () => {
  const bodies = Array.from({ length: LARGE_BODIES_MAX / 2 + 1 }, () => new PassThrough());
  const headers = { "transfer-encoding": "chunked" };
  const responses = bodies.map(async (payload) =>
    api.app.inject({ method: "POST", url: LOGIN, headers, payload }),
  );
  expect((await Promise.race(responses)).statusCode).toBe(503);
  expect((await post(LOGIN, "{}", "127.0.0.2")).statusCode).toBe(400);
  for (const body of bodies) body.end("{}");
  await Promise.all(responses);
  expect((await post(LOGIN, "{}")).statusCode).toBe(400);
});

test("a Ganeti query has a work budget, which a long list of names does not exhaust", async () => {
  const anyOf = (term: unknown) => ({
    fields: ["name"],
    qfilter: ["|", ...Array.from({ length: 2000 }, () => term)],
  });
  expect((await query(anyOf(["=", "name", "other"]))).statusCode).toBe(200);
  expect((await query(anyOf(["=~", "name", "(x{30}){30}"]))).body).toContain("simplify its patterns");
  expect((await query({ fields: Array.from({ length: 100 }, () => "tags") })).body).toContain("name it once");
});
