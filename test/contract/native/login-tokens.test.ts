import { afterEach, beforeEach, expect, test } from "vitest";

import { userCommands } from "#agent/cli/administration/users.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import { LOGIN_TOKENS_MAX, SCRIPT_TOKENS_MAX } from "#shared/registry/limits.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";
import { CliRunner } from "#test/support/clients/cli-runner.ts";
import { ADMIN, FakeApi, VIEWER } from "#test/support/fakes/fake-api.ts";

const PATH = "/muster/v1/login-tokens";
type Headers = Record<string, string>;

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi({ identity: true });
  await api.createCluster();
  await api.addViewer();
  api.clock.jumpWall(api.registry.state.at - api.clock.now());
});
afterEach(() => api[Symbol.asyncDispose]());

const post = (headers: Headers, url: string, payload: object) =>
  api.app.inject({ method: "POST", url, headers, payload });
const bearer = (token: string): Headers => ({ authorization: `Bearer ${token}` });
const statusOf = async (headers: Headers, url = "/muster/v1/cluster") =>
  (await api.app.inject({ url, headers })).statusCode;
const revoke = async (headers: Headers, id: string) =>
  (await api.app.inject({ method: "DELETE", url: `${PATH}/${id}`, headers })).statusCode;
const listed = async (headers: Headers) =>
  (await api.app.inject({ url: PATH, headers }))
    .json<{ tokens: { user: string }[] }>()
    .tokens.map(({ user }) => user);

async function createToken(headers: Headers, spec: object = {}) {
  const made = await post(headers, PATH, { note: "a script", ...spec });
  expect(made.statusCode, made.body).toBe(201);
  const { id, token, expires_at_ms } = made.json<{ id: string; token: string; expires_at_ms: number }>();
  return { id, token, expiresAt: expires_at_ms, login: bearer(token) };
}

async function openStackToken(): Promise<string> {
  const identity = { methods: ["password"], password: { user: { name: "admin", password: "secret" } } };
  return String((await post({}, "/v3/auth/tokens", { auth: { identity } })).headers["x-subject-token"]);
}

test("a token authenticates in every API with its user's role, and its secret is not stored", async () => {
  const [admin, viewer] = [await createToken(ADMIN), await createToken(VIEWER)];
  for (const url of [
    "/muster/v1/cluster",
    "/v1/nodes",
    "/api/v1/zone",
    "/2/info",
    "/v1/clusters",
    "/v3/os-services",
  ])
    expect(await statusOf(viewer.login, url), url).toBe(200);
  expect((await post(viewer.login, "/muster/v1/groups", { name: "g" })).statusCode).toBe(403);
  expect((await post(admin.login, "/muster/v1/groups", { name: "g" })).statusCode).toBe(201);
  expect(await statusOf(bearer(`${admin.id}.${viewer.token.split(".")[1]}`))).toBe(401);
  expect(encodeState(api.registry.state)).not.toContain(admin.token.split(".")[1]);
});

test("rejects creation with a token or for another user, and OpenStack tokens as bearer tokens", async () => {
  const { login } = await createToken(ADMIN);
  expect((await post(login, PATH, { note: "more" })).statusCode).toBe(403);
  expect((await post(ADMIN, PATH, { note: "hers", user: "eve" })).statusCode).toBe(403);
  expect((await post(VIEWER, PATH, { note: "his", user: "admin" })).statusCode).toBe(403);
  expect(await statusOf(bearer(await openStackToken()))).toBe(401);
});

test("users list and revoke their own tokens, administrators all tokens", async () => {
  const [admin, first, second] = [
    await createToken(ADMIN),
    await createToken(VIEWER),
    await createToken(VIEWER),
  ];
  expect([await listed(ADMIN), await listed(VIEWER)]).toEqual([
    ["admin", "eve", "eve"],
    ["eve", "eve"],
  ]);
  expect([
    await revoke(VIEWER, admin.id),
    await revoke(VIEWER, first.id),
    await revoke(ADMIN, second.id),
  ]).toEqual([404, 204, 204]);
  expect([await statusOf(admin.login), await statusOf(first.login), await statusOf(second.login)]).toEqual([
    200, 401, 401,
  ]);
});

test("expiry or a password change invalidates a token", async () => {
  const [short, long] = [await createToken(VIEWER, { ttl_s: 60 }), await createToken(VIEWER)];
  api.clock.jumpWall(short.expiresAt - api.clock.now());
  expect([await statusOf(short.login), await statusOf(long.login)]).toEqual([401, 200]);
  await api.app.inject({
    method: "PUT",
    url: "/v1/users/eve",
    headers: ADMIN,
    payload: { password: "another one" },
  });
  expect([await statusOf(long.login), await listed(ADMIN)]).toEqual([401, []]);
});

test("an expired token is refused and listed as expired, also after others were created", async () => {
  const { id, token, login, expiresAt } = await createToken(ADMIN, { ttl_s: 2 * 86_400 });
  const pass = (ms: number) => {
    api.clock.jumpWall(ms);
    api.registry.state.at = api.clock.now();
  };
  pass(expiresAt + 7_200_000 - api.clock.now());
  await openStackToken();
  for (let made = 0; made < SCRIPT_TOKENS_MAX + 2; made += 1) {
    await createToken(ADMIN, { ttl_s: 1 });
    pass(2000);
  }
  expect(api.registry.state.loginTokens.size).toBe(SCRIPT_TOKENS_MAX + 2);
  const refusalOf = async (headers: Headers) => (await api.app.inject({ url: PATH, headers })).body;
  expect(await refusalOf(login)).toContain(`the login token expired at ${isoSeconds(epochMs(expiresAt))}`);
  expect(await refusalOf(bearer(token.replace(/\..*/, `.${"a".repeat(43)}`)))).not.toContain("expired");
  expect(await listed(ADMIN)).toEqual([]);
  await using line = await CliRunner.start(api, userCommands);
  expect(await line.run("users", "tokens")).toMatch(new RegExp(`${id} +admin +expired `));
});

test("a stream of events ends when its token is revoked", async () => {
  const { id, login } = await createToken(VIEWER);
  const url = await api.app.listen({ host: "127.0.0.1", port: 0 });
  const stream = await fetch(`${url}/muster/v1/events`, { headers: login });
  await revoke(ADMIN, id);
  expect(await stream.text()).not.toContain("event: changes");
});

test("tokens are limited per user and not evicted by OpenStack logins", async () => {
  const first = await createToken(ADMIN);
  for (let made = 1; made < SCRIPT_TOKENS_MAX; made += 1) await createToken(ADMIN);
  expect((await post(ADMIN, PATH, { note: "one more" })).json().error.code).toBe("limit_reached");
  for (let made = 0; made <= LOGIN_TOKENS_MAX; made += 1) await openStackToken();
  expect(await statusOf(first.login)).toBe(200);
});

test("the CLI creates, lists and revokes tokens", async () => {
  await using line = await CliRunner.start(api, userCommands);
  const token = await line.run("users", "tokens", "create", "admin", "--note", "night job", "--ttl", "12h");
  expect(await statusOf(bearer(token))).toBe(200);
  const [id = ""] = token.split(".");
  expect(await line.run("users", "tokens")).toMatch(new RegExp(`${id} +admin .* night job`));
  await line.run("users", "tokens", "revoke", id);
  expect(await statusOf(bearer(token))).toBe(401);
});
