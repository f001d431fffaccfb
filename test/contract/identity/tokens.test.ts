import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { encodeState } from "#shared/registry/snapshot-codec.ts";
import { ADMIN, FakeApi, VIEWER } from "#test/support/fakes/fake-api.ts";

// An OpenStack Identity v3 login yields an expiring token with the user's permissions, valid only for the OpenStack
// APIs.

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi({ identity: true });
  await api.createCluster();
  api.clock.jumpWall(api.registry.state.at - api.clock.now());
});
afterEach(() => api[Symbol.asyncDispose]());

type Headers = Record<string, string>;

function call(
  method: "GET" | "HEAD" | "POST" | "DELETE" | "PUT",
  url: string,
  headers: Headers = {},
  payload?: object,
) {
  const all = { host: "muster.example:9443", ...headers };
  return api.app.inject({ method, url, headers: all, ...(payload === undefined ? {} : { payload }) });
}

const identityOf = (name: string, password: string) => ({
  methods: ["password"],
  password: { user: { name, domain: { name: "Default" }, password } },
});

function logIn(identity: object) {
  return call("POST", "/v3/auth/tokens", {}, { auth: { identity, scope: { project: { name: "any" } } } });
}

async function tokenOf(name: string, password: string): Promise<string> {
  const { "x-subject-token": token } = (await logIn(identityOf(name, password))).headers;
  if (typeof token !== "string") throw new Error("no token");
  return token;
}

const CLUSTERS = "/clustering/v1/clusters";
const statusOf = async (token: string, path = CLUSTERS): Promise<number> =>
  (await call("GET", path, { "x-auth-token": token })).statusCode;

test("a password login returns a token and a catalog that points to this agent", async () => {
  const response = await logIn(identityOf("admin", "secret"));
  expect(response.statusCode).toBe(201);
  const { token } = response.json<{ token: { catalog: { type: string; endpoints: { url: string }[] }[] } }>();
  expect(token).toMatchObject({
    user: { name: "admin" },
    roles: [{ name: "admin" }],
    expires_at: expect.stringMatching(/^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z$/),
  });
  const own = String(response.headers["x-subject-token"]);
  const urls = Object.fromEntries(
    token.catalog.map(({ type, endpoints }) => [type, endpoints[0]?.url ?? ""]),
  );
  expect(urls["clustering"]).toBe("http://muster.example:9443/clustering");
  const volume = { "x-auth-token": own, "openstack-api-version": "volume 3.7" };
  const { pathname } = new URL(urls["volumev3"] ?? "");
  expect((await call("GET", `${pathname}/clusters`, volume)).statusCode).toBe(200);
  expect(await statusOf(own)).toBe(200);
  // The non-OpenStack APIs reject Identity tokens.
  for (const path of ["/muster/v1/status", "/v1/nodes", "/2/info"])
    expect(await statusOf(own, path)).toBe(401);

  const both = { "x-auth-token": own, "x-subject-token": own };
  const shown = await call("GET", "/v3/auth/tokens", both);
  expect([shown.headers["x-subject-token"], shown.json()]).toEqual([own, { token }]);
  expect((await call("HEAD", "/v3/auth/tokens", both)).statusCode).toBe(200);
  expect((await call("GET", "/v3")).json()).toMatchObject({
    version: { id: "v3.14", links: [{ href: "http://muster.example:9443/v3/" }] },
    versions: [{ id: "v3.0", version: "3.70" }],
  });
});

test("lists the single default project and the catalog", async () => {
  await api.addViewer();
  const token = await tokenOf("eve", "look");
  const headers = { "x-auth-token": token };
  for (const path of [
    "/v3/users/eve/projects",
    "/v3/auth/projects",
    "/v3/projects",
    "/v3/projects?name=Default",
  ]) {
    const listed = await call("GET", path, headers);
    expect([listed.statusCode, listed.json()]).toMatchObject([
      200,
      {
        projects: [{ id: "default", name: "default", domain_id: "default", enabled: true }],
        links: { self: `http://muster.example:9443${path}`, next: null },
      },
    ]);
  }
  expect((await call("GET", "/v3/projects?name=other", headers)).json()).toMatchObject({ projects: [] });
  expect((await call("GET", "/v3/projects/default", headers)).json()).toMatchObject({
    project: { name: "default" },
  });
  const { catalog } = (await call("GET", "/v3/auth/catalog", headers)).json<{
    catalog: { type: string }[];
  }>();
  expect(catalog.map(({ type }) => type)).toEqual(["clustering", "volumev3", "identity"]);
  expect((await call("GET", "/v3/projects")).json()).toMatchObject({ error: { code: 401 } });
  expect((await call("GET", "/v3/users/admin/projects", headers)).statusCode).toBe(403);
  expect((await call("GET", "/v3/users/nobody/projects", ADMIN)).json()).toMatchObject({
    error: { code: 404 },
  });
  expect((await call("GET", "/v3/users/eve/projects")).statusCode).toBe(401);
  // The volume API accepts any string as a project id.
  const volume = { ...ADMIN, "openstack-api-version": "volume 3.7" };
  for (const project of ["users", "projects"])
    expect((await call("GET", `/v3/${project}/clusters`, volume)).json()).toEqual({ clusters: [] });
});

test("revocation, expiry and a password change invalidate a token", async () => {
  const [first, second, third] = [
    await tokenOf("admin", "secret"),
    await tokenOf("admin", "secret"),
    await tokenOf("admin", "secret"),
  ] as const;
  const revoked = await call("DELETE", "/v3/auth/tokens", {
    "x-auth-token": first,
    "x-subject-token": second,
  });
  expect(revoked.statusCode).toBe(204);
  expect([await statusOf(first), await statusOf(second), await statusOf(third)]).toEqual([200, 401, 200]);
  const gone = await call("GET", "/v3/auth/tokens", { "x-auth-token": first, "x-subject-token": second });
  expect(gone.json()).toMatchObject({ error: { code: 404, title: "Not Found" } });

  // A token derived from another expires no later than its parent.
  const own = await call("GET", "/v3/auth/tokens", { "x-auth-token": first, "x-subject-token": first });
  api.clock.jumpWall(1_000_000);
  const renewed = await logIn({ methods: ["token"], token: { id: first } });
  const [until, then] = [own, renewed].map((response) => Date.parse(response.json().token.expires_at));
  expect(then).toBeLessThanOrEqual(until ?? 0);
  api.clock.jumpWall(2_700_000);
  const late = String(renewed.headers["x-subject-token"]);
  expect([await statusOf(first), await statusOf(late)]).toEqual([401, 401]);
  api.clock.jumpWall(-3_700_000);

  const fresh = await tokenOf("admin", "secret");
  expect(await statusOf(fresh)).toBe(200);
  const verifier = api.passwords.verifier("other");
  await api.registry.submit({ type: "user.update", name: "admin", verifier }, { by: "admin" });
  expect(await statusOf(fresh)).toBe(401);
});

describe("a derived token", () => {
  const renewed = async (id: string): Promise<string> => {
    const response = await logIn({ methods: ["token"], token: { id } });
    return String(response.headers["x-subject-token"]);
  };
  const revoke = (token: string) => call("DELETE", "/v3/auth/tokens", { ...ADMIN, "x-subject-token": token });

  test("is revoked with its parent, but not vice versa", async () => {
    const first = await tokenOf("admin", "secret");
    const second = await renewed(first);
    const third = await renewed(second);
    const fourth = await renewed(third);
    expect(new Set([first, second, third, fourth]).size).toBe(4);
    await revoke(third);
    expect([await statusOf(second), await statusOf(third), await statusOf(fourth)]).toEqual([200, 401, 401]);
    await revoke(first);
    expect([await statusOf(first), await statusOf(second)]).toEqual([401, 401]);
  });

  test("does not outlive its parent, even if the agent's clock lags", async () => {
    const first = await tokenOf("admin", "secret");
    // This agent's clock is 30 minutes behind the leader's.
    const leader = String(api.registry.status().leader);
    api.membership.views.set(leader, { ...api.membership.view(leader), clockOffsetMs: 1_800_000 });
    expect(await statusOf(first)).toBe(200);
    const second = await renewed(first);
    api.clock.jumpWall(1_801_000);
    expect([await statusOf(first), await statusOf(second), await renewed(first)]).toEqual([
      401,
      401,
      "undefined",
    ]);
  });
});

test("a viewer's token is read-only and can be revoked by its owner", async () => {
  await api.addViewer();
  const [own, other] = [await tokenOf("eve", "look"), await tokenOf("admin", "secret")];
  expect(await statusOf(own)).toBe(200);
  const write = await call("POST", "/clustering/v1/profiles", { "x-auth-token": own }, { profile: {} });
  expect(write.statusCode).toBe(403);
  const foreign = await call("DELETE", "/v3/auth/tokens", { "x-auth-token": own, "x-subject-token": other });
  expect(foreign.statusCode).toBe(403);
  const ended = await call("DELETE", "/v3/auth/tokens", { ...VIEWER, "x-subject-token": own });
  expect([ended.statusCode, await statusOf(own)]).toEqual([204, 401]);
});

test("failed logins get Identity-format errors and are throttled", async () => {
  const wrong = await logIn(identityOf("admin", "wrong"));
  expect([wrong.statusCode, wrong.json()]).toMatchObject([
    401,
    { error: { code: 401, title: "Unauthorized" } },
  ]);
  const text = await tokenOf("admin", "secret");
  const guess = `${text.split(".")[0]}.${"A".repeat(43)}`;
  expect(await statusOf(guess)).toBe(401);
  for (const strange of ["notused", "", "a.b", `${text}x`]) expect(await statusOf(strange)).toBe(401);
  for (const body of [{}, { auth: {} }, { auth: { identity: { methods: "password" } } }])
    expect((await call("POST", "/v3/auth/tokens", {}, body)).statusCode).toBe(400);
  expect((await logIn({ methods: ["saml2"] })).statusCode).toBe(401);

  // After ten failed attempts, including the two above, each failure delays the next attempt. A valid token is never
  // delayed.
  for (let n = 0; n < 9; n += 1) expect(await statusOf(guess)).toBe(401);
  let hasResponse = false;
  const late = statusOf(guess).finally(() => (hasResponse = true));
  expect([await statusOf(text), hasResponse]).toEqual([200, false]);
  await api.clock.advance(2000);
  expect(await late).toBe(401);
});

test("token secrets appear in neither the log nor the registry", async () => {
  const token = await tokenOf("admin", "secret");
  await statusOf(token);
  await call("DELETE", "/v3/auth/tokens", { "x-auth-token": token, "x-subject-token": token });
  const again = await tokenOf("admin", "secret");
  const kept = JSON.stringify([api.log.lines, encodeState(api.registry.state)]);
  for (const text of [token, again]) expect(kept).not.toContain(text.split(".")[1]);
});

test("the Identity API is disabled by default", async () => {
  await using other = new FakeApi();
  await other.createCluster();
  const response = await other.app.inject({
    method: "POST",
    url: "/v3/auth/tokens",
    headers: ADMIN,
    payload: {},
  });
  expect(response.statusCode).toBe(404);
  expect((await other.app.inject("/v3")).json()).not.toHaveProperty("version");
});
