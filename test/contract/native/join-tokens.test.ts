import { Value } from "typebox/value";
import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { decodeToken } from "#agent/cluster/bootstrap/protocol/join-token-encoding.ts";
import { JoinTokenList, NewJoinToken } from "#shared/contract/native-api.ts";
import { TOKENS_MAX } from "#shared/registry/limits.ts";
import { ADMIN, basic, FakeApi } from "#test/support/fakes/fake-api.ts";

// Join tokens over the native API: docs/reference/api/native.md.

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

type Headers = Record<string, string>;

function send(method: "GET" | "POST" | "DELETE", path: string, payload?: object, headers: Headers = ADMIN) {
  const body = payload === undefined ? {} : { payload };
  return api.app.inject({ method, url: `/muster/v1/${path}`, headers, ...body });
}

async function createToken(payload?: object): Promise<NewJoinToken> {
  const response = await send("POST", "tokens", payload);
  expect(response.statusCode).toBe(201);
  return response.json<NewJoinToken>();
}

describe("POST tokens", () => {
  test("creates a token for this cluster and returns it only once, with no-store", async () => {
    const response = await send("POST", "tokens", { ttl_s: 3600, note: "rack 7" });
    expect(response.statusCode).toBe(201);
    expect(response.headers["cache-control"]).toBe("no-store");
    const body = response.json<NewJoinToken>();
    expect(Value.Check(NewJoinToken, body)).toBe(true);
    const { id, secret, clusterId, peers } = decodeToken(body.token);
    expect(id).toBe(body.id);
    expect(Buffer.from(secret, "base64url")).toHaveLength(32);
    expect(clusterId).toBe("22222222-2222-4222-8222-222222222222");
    expect(peers).toHaveLength(1);
    expect(body.expires_at_ms).toBe((api.registry.state.tokens.get(id)?.createdAt ?? 0) + 3_600_000);
    const list = await send("GET", "tokens");
    expect(list.body).not.toContain(secret);
    expect(list.body).not.toContain(body.token);
  });

  test("defaults to a one-day TTL and an empty note", async () => {
    const { id } = await createToken();
    const token = api.registry.state.tokens.get(id);
    expect(token).toMatchObject({ note: "", createdBy: "admin" });
    expect((token?.expiresAt ?? 0) - (token?.createdAt ?? 0)).toBe(86_400_000);
  });

  test("generates unique ids and secrets", async () => {
    const [one, two] = [await createToken({}), await createToken({})];
    expect(one.id).not.toBe(two.id);
    expect(decodeToken(one.token).secret).not.toBe(decodeToken(two.token).secret);
  });

  test.each([
    [{ ttl_s: 0 }, "ttl_s"],
    [{ ttl_s: 30 * 86_400 + 1 }, "ttl_s"],
    [{ ttl_s: "1h" }, "ttl_s"],
    [{ note: "x".repeat(257) }, "note"],
    [{ ttl: 5 }, "ttl"],
  ])("%j is refused and names the field", async (body, field) => {
    const response = await send("POST", "tokens", body);
    expect([response.statusCode, response.json().error.facts.field]).toEqual([400, field]);
    expect(api.registry.state.tokens.size).toBe(0);
  });

  test("returns limit_reached at TOKENS_MAX", async () => {
    const { id } = await createToken();
    const token = api.registry.state.tokens.get(id);
    if (token === undefined) throw new Error("it was made");
    for (let i = 1; i < TOKENS_MAX; i += 1) api.registry.state.tokens.set(`t${i}`, { ...token, id: `t${i}` });
    const response = await send("POST", "tokens", {});
    expect([response.statusCode, response.json().error.code]).toEqual([409, "limit_reached"]);
  });

  test("rejects If-Match", async () => {
    const response = await send("POST", "tokens", {}, { ...ADMIN, "if-match": '"e4c1a2b3-1-42"' });
    expect(response.statusCode).toBe(400);
  });
});

describe("GET tokens", () => {
  test("lists token states by id, without key material", async () => {
    const peer = await api.addMember();
    const [valid, used, expired] = [
      await createToken({ note: "a" }),
      await createToken({}),
      await createToken({ ttl_s: 1 }),
    ];
    const { tokens } = api.registry.state;
    const at = api.registry.state.at;
    const one = tokens.get(used.id);
    if (one === undefined) throw new Error("it was made");
    tokens.set(used.id, { ...one, usedBy: peer, usedAt: at });
    api.clock.jumpWall(at - api.clock.now() + 2000); // The registry log uses a separate clock.
    const response = await send("GET", "tokens");
    const body = response.json<JoinTokenList>();
    expect(Value.Check(JoinTokenList, body)).toBe(true);
    expect(body.tokens.map(({ id }) => id)).toEqual([valid.id, used.id, expired.id].toSorted());
    const listed = new Map(body.tokens.map((token) => [token.id, token]));
    expect(listed.get(valid.id)).toMatchObject({
      state: "valid",
      note: "a",
      created_by: "admin",
      used_by: null,
    });
    expect(listed.get(used.id)).toMatchObject({
      state: "used",
      used_by: { peer, name: "host-2" },
      used_at_ms: at,
    });
    expect(listed.get(expired.id)).toMatchObject({ state: "expired", used_by: null, used_at_ms: null });
    expect(response.body).not.toMatch(/key/);
  });

  test("shows only the peer id for a token used by a former member", async () => {
    const { id } = await createToken();
    const token = api.registry.state.tokens.get(id);
    if (token === undefined) throw new Error("it was made");
    api.registry.state.tokens.set(id, { ...token, usedBy: "12D3KooWGone", usedAt: api.registry.state.at });
    const [listed] = (await send("GET", "tokens")).json<JoinTokenList>().tokens;
    expect(listed?.used_by).toEqual({ peer: "12D3KooWGone", name: null });
  });
});

describe("DELETE tokens/{id}", () => {
  test("revokes the token, and returns 404 when repeated", async () => {
    const { id } = await createToken();
    expect((await send("DELETE", `tokens/${id}`)).statusCode).toBe(204);
    expect((await send("GET", "tokens")).json()).toEqual({ tokens: [] });
    const again = await send("DELETE", `tokens/${id}`);
    expect([again.statusCode, again.json().error.code]).toEqual([404, "token_not_found"]);
  });
});

describe("access control", () => {
  const CALLS = [
    ["GET", "tokens"],
    ["POST", "tokens"],
    ["DELETE", "tokens/x"],
  ] as const;

  test.each(CALLS)("%s %s: administrators only", async (method, path) => {
    const { registry, passwords } = api;
    const verifier = passwords.verifier("look");
    await registry.submit({ type: "user.create", name: "viewer", role: "viewer", verifier }, { by: "admin" });
    expect((await send(method, path, undefined, {})).statusCode).toBe(401);
    expect((await send(method, path, undefined, basic("viewer", "look"))).statusCode).toBe(403);
  });

  test.each(CALLS)("%s %s: only in a cluster", async (method, path) => {
    await using fresh = new FakeApi();
    const response = await fresh.app.inject({ method, url: `/muster/v1/${path}`, headers: ADMIN });
    expect(response.statusCode).toBe(503);
  });

  test("without a quorum, tokens can be listed but not created", async () => {
    await createToken();
    api.registry.quorum = false;
    expect((await send("GET", "tokens")).statusCode).toBe(200);
    expect((await send("POST", "tokens", {})).statusCode).toBe(503);
  });
});

test("tokens and their secrets are never logged", async () => {
  const { token, id } = await createToken({ note: "seen" });
  await send("GET", "tokens");
  await send("DELETE", `tokens/${id}`);
  const { secret } = decodeToken(token);
  const logged = JSON.stringify(api.log.lines);
  expect(api.log.lines.length).toBeGreaterThan(0);
  for (const hidden of [token, token.slice(8, 40), secret]) expect(logged).not.toContain(hidden);
});
