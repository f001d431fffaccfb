import { gunzipSync } from "node:zlib";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { QUEUED_LOGINS_MAX, SESSIONS_MAX } from "#shared/lib/limits.ts";
import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";

const SESSION = "/muster/v1/session";
const TOKEN = "x-muster-session";
type Headers = Record<string, string>;

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
  await api.addViewer();
});
afterEach(() => api[Symbol.asyncDispose]());

const post = (headers: Headers, url: string, payload: object) =>
  api.app.inject({ method: "POST", url, headers, payload });
const statusOf = async (headers: Headers, url = "/muster/v1/cluster") =>
  (await api.app.inject({ url, headers })).statusCode;
const asAdmin = (method: "PUT" | "DELETE", payload?: object) =>
  api.app.inject({ method, url: "/v1/users/eve", headers: ADMIN, ...(payload && { payload }) });

async function logIn(username = "admin", password = "secret") {
  const response = await post({}, SESSION, { username, password });
  expect(response.statusCode, response.body).toBe(201);
  const [cookie = ""] = String(response.headers["set-cookie"]).split(";");
  return { cookie: `other=1; ${cookie}`, [TOKEN]: response.json<{ token: string }>().token };
}

describe("the dashboard page", () => {
  test("is served to browsers at /, with a strict CSP and under 150 KB in total", async () => {
    const page = await api.app.inject({ url: "/", headers: { "sec-fetch-dest": "document" } });
    expect(page.headers["content-type"]).toBe("text/html; charset=utf-8");
    expect(page.headers["content-security-policy"]).toMatch(/^default-src 'none'; script-src 'self';/);
    expect(page.headers["content-security-policy"]).not.toMatch(/unsafe|\*|:/);
    const overHttp = { accept: "text/html,application/xhtml+xml,*/*;q=0.8" };
    expect((await api.app.inject({ url: "/?a=b", headers: overHttp })).body).toBe(page.body);

    const urls = [...page.body.matchAll(/(?:src|href)="(.*?)"/g)].map(([, url = ""]) => `/${url}`);
    expect(urls).toHaveLength(3);
    let bytes = page.rawPayload.length;
    for (const url of urls) {
      const packed = await api.app.inject({ url, headers: { "accept-encoding": "gzip, br" } });
      const plain = await api.app.inject({ url, headers: { "accept-encoding": "gzip;q=0" } });
      expect(gunzipSync(packed.rawPayload).toString()).toBe(plain.body);
      bytes += packed.rawPayload.length;
    }
    expect(bytes).toBeLessThan(150_000);
    expect(await statusOf({}, "/muster/v1/dashboard/package.json")).toBe(404);
  });

  test.each([
    "/",
    "/?next=/a/b",
    "/muster/v1/dashboard",
    "/muster/v1/dashboard/",
    "/muster/v1/dashboard/index.html",
  ])("at %s links its assets below the path of a proxy", async (url) => {
    const { body } = await api.app.inject({ url, headers: { "sec-fetch-dest": "document" } });
    const script = new URL(/src="(.*?)"/.exec(body)?.[1] ?? "", `https://proxy/ops${url}`);
    expect(script.pathname).toMatch(/^\/ops\/muster\/v1\/dashboard\/[^/]+\.js$/);
  });

  test.each([{}, { accept: "*/*" }, { accept: "text/html, image/gif, */*" }, { "sec-fetch-dest": "empty" }])(
    "leaves / to Ganeti's API for a client that sends %j",
    async (headers) => {
      const response = await api.app.inject({ url: "/", headers: { ...ADMIN, ...headers } });
      expect([response.statusCode, response.headers["content-type"]]).toEqual([
        200,
        expect.stringMatching(/json/),
      ]);
    },
  );
});

describe("a session", () => {
  test("sets a Secure, HttpOnly, SameSite=Strict cookie", async () => {
    const { headers } = await post({}, SESSION, { username: "eve", password: "look" });
    expect(headers["set-cookie"]).toMatch(
      /^__Host-muster-\w+=[\w-]{43}; Max-Age=43200; Path=\/; Secure; HttpOnly; SameSite=Strict$/,
    );
  });

  test("authenticates in every API with the user's role", async () => {
    const [admin, viewer] = [await logIn(), await logIn("eve", "look")];
    for (const url of [SESSION, "/v1/nodes", "/api/v1/zone", "/2/info", "/v1/clusters"])
      expect(await statusOf(viewer, url), url).toBe(200);
    expect((await post(viewer, "/muster/v1/groups", { name: "g" })).statusCode).toBe(403);
    expect((await post(admin, "/muster/v1/groups", { name: "g" })).statusCode).toBe(201);
    expect(api.writes.at(-1)?.by).toMatchObject({ name: "admin", login: { uid: 1 } });
  });

  test("requires both cookie and token, and rejects cross-origin requests", async () => {
    const [own, other] = [await logIn(), await logIn()];
    for (const headers of [
      { cookie: own.cookie },
      { [TOKEN]: own[TOKEN] },
      { ...own, [TOKEN]: other[TOKEN] },
    ])
      expect((await post(headers, "/muster/v1/groups", { name: "g" })).statusCode).toBe(401);
    const foreign = { "sec-fetch-site": "same-site" };
    expect((await post({ ...own, ...foreign }, "/muster/v1/groups", { name: "g" })).statusCode).toBe(403);
    expect((await post(foreign, SESSION, { username: "admin", password: "secret" })).statusCode).toBe(403);
  });

  test("if invalid, triggers no Basic prompt and does not fall back to Basic credentials", async () => {
    for (const url of [SESSION, "/2/info"]) {
      const { statusCode, headers } = await api.app.inject({ url, headers: { ...ADMIN, [TOKEN]: "none" } });
      expect([statusCode, headers["www-authenticate"]]).toEqual([401, 'Session realm="muster"']);
    }
  });

  test.each<[string, (session: Headers) => unknown]>([
    ["a logout", (headers) => api.app.inject({ method: "DELETE", url: SESSION, headers })],
    ["a password change", () => asAdmin("PUT", { password: "another one altogether" })],
    ["its user's deletion", () => asAdmin("DELETE")],
    ["the 12-hour expiry", () => api.clock.advanceSync(12 * 3_600_000)],
  ])("ends with %s", async (_what, end) => {
    const session = await logIn("eve", "look");
    expect(await statusOf(session)).toBe(200);
    await end(session);
    expect(await statusOf(session)).toBe(401);
  });

  test("is evicted only by newer sessions of the same user", async () => {
    const [admin, oldest, next] = [await logIn(), await logIn("eve", "look"), await logIn("eve", "look")];
    for (let made = 2; made <= SESSIONS_MAX; made += 1) await logIn("eve", "look");
    expect([await statusOf(admin), await statusOf(oldest), await statusOf(next)]).toEqual([200, 401, 200]);
  });

  test("needs no quorum and no registry write", async () => {
    const { index } = api.registry.state;
    api.registry.quorum = false;
    expect(await statusOf(await logIn())).toBe(200);
    expect(api.registry.state.index).toBe(index);
  });

  test("cannot create login tokens", async () => {
    expect((await post(await logIn(), "/muster/v1/login-tokens", { note: "x" })).statusCode).toBe(403);
  });

  test("throttles failed logins like other password checks", async () => {
    const guess = (n: number) => post({}, SESSION, { username: "admin", password: `guess ${n}` });
    for (let n = 0; n < 11; n += 1) expect((await guess(n)).statusCode).toBe(401);
    // With the clock stopped, throttled logins never proceed, so their queue overflows.
    const many = Array.from({ length: QUEUED_LOGINS_MAX + 1 }, (_, n) => guess(11 + n));
    expect((await Promise.race(many)).statusCode).toBe(429);
  });
});
