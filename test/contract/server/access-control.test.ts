import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { AppError } from "#shared/errors/app-error.ts";
import { ADMIN, basic, FakeApi } from "#test/support/fakes/fake-api.ts";

let api: FakeApi;
beforeEach(() => {
  api = new FakeApi();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

/** Sends a GET immediately, whether or not the result is awaited. */
async function get(url: string, headers: Record<string, string> = {}, remoteAddress = "10.0.0.1") {
  return await api.app.inject({ method: "GET", url, headers, remoteAddress });
}

/** Adds a viewer directly to the registry state. */
function addViewer(name: string, password: string): void {
  const verifier = api.passwords.verifier(password);
  api.registry.state.users.set(name, {
    uid: 2,
    name,
    role: "viewer",
    verifier,
    createdAt: api.clock.now(),
    passwordAt: api.clock.now(),
    displayName: "",
    emailAlerts: false,
  });
}

const ZONE = { method: "POST", url: "/api/v1/zone", payload: { name: "z" } } as const;

describe("before there is a cluster", () => {
  test("cluster routes return 503 in their dialect's format", async () => {
    const response = await get("/api/v1/registry/node", ADMIN);
    expect(response.statusCode).toBe(503);
    expect(response.json()).toMatchObject({ status: false, error: { message: "not_in_cluster" } });
    expect((await get("/muster/v1/members")).json().error.code).toBe("not_in_cluster");
  });

  test("host details are served to loopback clients only", async () => {
    expect((await get("/muster/v1/status", {}, "127.0.0.1")).statusCode).toBe(200);
    expect((await get("/muster/v1/hosts", {}, "::1")).statusCode).toBe(200);
    const remote = await get("/muster/v1/status");
    expect([remote.statusCode, remote.json().error.code]).toEqual([403, "forbidden"]);
  });
});

describe("in a cluster", () => {
  beforeEach(() => api.createCluster());

  test("reading needs a user, changing an administrator", async () => {
    addViewer("eve", "look");
    expect((await get("/api/v1/registry/node", basic("eve", "look"))).statusCode).toBe(200);
    const refused = await api.app.inject({ ...ZONE, headers: basic("eve", "look") });
    expect([refused.statusCode, refused.json().error.message]).toEqual([403, "forbidden"]);
    const done = await api.app.inject({ ...ZONE, headers: ADMIN });
    expect(done.statusCode).toBe(200);
  });

  test("a member keeps authenticating and serving requests during recovery", async () => {
    const { state } = api.bootstrap;
    if (state.name !== "completed") throw new Error("it is no member");
    const { name: _name, ...how } = state;
    const { startedAt } = how;
    for (const name of ["initiated", "running"] as const) {
      api.bootstrap.state = {
        name,
        action: "recover_cluster",
        attempt: 2,
        startedAt,
        member: { ...how, incarnation: 1 },
      };
      expect((await get("/v1/bootstrap", {}, "127.0.0.1")).statusCode).toBe(401);
      expect((await get("/api/v1/registry/node", ADMIN)).statusCode).toBe(200);
    }
  });

  test("loopback clients need credentials", async () => {
    expect((await get("/muster/v1/status", {}, "127.0.0.1")).statusCode).toBe(401);
  });

  test.each([
    ["no credentials", {}],
    ["another scheme", { authorization: "Bearer abc" }],
    ["invalid base64", { authorization: "Basic ***" }],
    ["no colon", { authorization: `Basic ${Buffer.from("admin").toString("base64")}` }],
    ["no user", basic("", "secret")],
    ["an unknown user", basic("nobody", "secret")],
    ["a wrong password", basic("admin", "Secret")],
    ["no password", basic("admin", "")],
    ["an overlong password", basic("admin", "x".repeat(1025))],
  ])("401 for %s", async (_what, headers) => {
    expect((await get("/api/v1/registry/node", headers as Record<string, string>)).statusCode).toBe(401);
  });

  test("an unknown user costs as much as a wrong password", async () => {
    await get("/muster/v1/status", basic("nobody", "secret"));
    expect([api.passwords.hashes, api.passwords.dummies]).toEqual([1, 1]);
  });

  test("accepts UTF-8 user names, and passwords with colons and surrounding spaces", async () => {
    addViewer("zoë", " a:b:ç ");
    expect((await get("/muster/v1/status", basic("zoë", " a:b:ç "))).statusCode).toBe(200);
    for (const cut of ["a:b:ç ", " a:b:ç"]) {
      expect((await get("/muster/v1/status", basic("zoë", cut))).statusCode).toBe(401);
    }
  });

  test.each([
    ["cross-site", 403],
    ["same-site", 403],
    ["a word of a later standard", 403],
    ["same-origin", 200],
    ["none", 200],
  ])("with Sec-Fetch-Site %s, a write returns %i and a read succeeds", async (site, status) => {
    const headers = { ...ADMIN, "sec-fetch-site": site };
    const response = await api.app.inject({ ...ZONE, headers });
    expect([response.statusCode, api.registry.state.zones.size]).toEqual([status, status === 200 ? 1 : 0]);
    expect((await get("/api/v1/zone", headers)).statusCode).toBe(200);
  });

  test("rejects a write from another Origin over plain HTTP", async () => {
    const user = { email: "eve", password: "a secret", role: "admin" };
    const create = (origin: string) =>
      api.app.inject({
        method: "POST",
        url: "/v1/users",
        payload: user,
        headers: { ...ADMIN, host: "10.0.0.1:8080", origin },
      });
    expect((await create("http://evil.example")).statusCode).toBe(403);
    expect([...api.registry.state.users.keys()]).toEqual(["admin"]);
    expect((await create("http://10.0.0.1:8080")).statusCode).toBe(200);
  });

  test("public paths need no credentials", async () => {
    for (const path of ["/muster/v1/health/live", "/muster/v1/health/ready", "/muster/v1/mesh"]) {
      expect((await get(path)).statusCode).toBe(200);
    }
  });

  test.each([
    ["POST", "/muster/v1/leader"],
    ["POST", "/muster/v1/leave"],
    ["DELETE", "/muster/v1/members/host-2"],
    ["GET", "/muster/v1/backup"],
  ] as const)("%s %s rechecks permissions after a read barrier", async (method, url) => {
    await api.addMember();
    const { registry } = api;
    const user = { type: "user.create", name: "eve", role: "admin" } as const;
    await registry.submit({ ...user, verifier: api.passwords.verifier("look") }, { by: "admin" });
    registry.readBarrier = async () => {
      await registry.submit({ type: "user.update", name: "eve", role: "viewer" }, { by: "admin" });
      return registry.state.index;
    };
    const response = await api.app.inject({ method, url, headers: basic("eve", "look") });
    expect(response.statusCode).toBe(403);
    expect([api.leaves, api.removals]).toEqual([[], []]);
    expect((await api.app.inject({ method, url, headers: ADMIN })).statusCode).toBeLessThan(300);
  });

  test("a restarted agent catches up before it looks for the target of a write", async () => {
    const { registry } = api;
    const status = registry.status.bind(registry);
    registry.status = () => ({ ...status(), ageMs: null });
    registry.readBarrier = async () => {
      addViewer("eve", "look");
      return registry.state.index;
    };
    const response = await api.app.inject({ method: "DELETE", url: "/v1/users/2", headers: ADMIN });
    expect(response.statusCode, response.body).toBe(200);
  });

  test("without a quorum, writes fail fast and name the missing hosts, while reads succeed", async () => {
    const peer = await api.addMember();
    const status = api.registry.status.bind(api.registry);
    api.registry.status = () => ({
      ...status(),
      quorum: false,
      leader: null,
      missing: [peer],
    });
    const refused = await api.app.inject({ ...ZONE, headers: ADMIN });
    expect(refused.statusCode).toBe(503);
    expect(refused.headers["retry-after"]).toBe("1");
    expect(refused.json().error).toMatchObject({ message: "quorum_lost" });
    expect(refused.body).toContain("host-2");
    expect((await get("/api/v1/registry/node", ADMIN)).statusCode).toBe(200);
  });

  test("returns 503 instead of 401 until the registry is loaded", async () => {
    api.registry.state.cluster = null;
    api.registry.state.users.clear();
    const response = await get("/v1/bootstrap", ADMIN);
    expect([response.statusCode, response.json().error_code]).toEqual([503, "quorum_lost"]);
  });

  test("Idempotency-Key deduplicates a write and rejects a different one", async () => {
    const first = await api.app.inject({ ...ZONE, headers: { ...ADMIN, "idempotency-key": "k-1" } });
    const again = await api.app.inject({ ...ZONE, headers: { ...ADMIN, "idempotency-key": "k-1" } });
    expect([again.statusCode, again.json()]).toEqual([200, first.json()]);
    const other = { ...ZONE, payload: { name: "y" }, headers: { ...ADMIN, "idempotency-key": "k-1" } };
    expect((await api.app.inject(other)).statusCode).toBe(422);
  });

  test.each(["", "a b", "ü", "x".repeat(129)])("rejects the invalid Idempotency-Key %j", async (key) => {
    const response = await api.app.inject({ ...ZONE, headers: { ...ADMIN, "idempotency-key": key } });
    expect([response.statusCode, response.body.includes("Idempotency-Key")]).toEqual([400, true]);
  });
});

describe("login throttling", () => {
  beforeEach(() => api.createCluster());

  async function failLogins(times: number, remoteAddress: string, user = "admin"): Promise<number> {
    let last = 0;
    for (let i = 0; i < times; i += 1) {
      last = (await get("/muster/v1/status", basic(user, `wrong-${i}`), remoteAddress)).statusCode;
    }
    return last;
  }

  /** Returns the status code if the request completes without advancing time, or null if it is delayed. */
  async function immediateStatus(response: Promise<{ readonly statusCode: number }>): Promise<number | null> {
    let status: number | null = null;
    void response.then(({ statusCode }) => (status = statusCode));
    await api.clock.advance(0);
    return status;
  }

  test("limits a repeatedly failing source to one attempt per two seconds", async () => {
    expect(await failLogins(11, "10.0.0.9")).toBe(401);
    const next = get("/muster/v1/status", basic("admin", "x"), "10.0.0.9");
    expect(await immediateStatus(next)).toBeNull();
    expect(api.passwords.hashes).toBe(11);
    await api.clock.advance(2000);
    expect((await next).statusCode).toBe(401);
  });

  test("a correct password succeeds from a throttled address", async () => {
    await failLogins(10, "10.0.0.9");
    const guesses = Array.from({ length: 20 }, (_, i) => failLogins(1, "10.0.0.9", `user-${i}`));
    await api.clock.advance(0);
    const known = get("/muster/v1/status", ADMIN, "10.0.0.9");
    expect(await immediateStatus(known)).toBeNull();
    await api.clock.advance(2000);
    expect(await immediateStatus(known)).toBe(200);
    await api.clock.advance(60_000);
    await Promise.all(guesses);
  });

  test("a correct password succeeds during a distributed brute-force attack", async () => {
    const guesses = Array.from({ length: 100 }, (_, i) =>
      get("/muster/v1/status", basic("admin", `wrong-${i}`), `10.9.0.${i % 10}`),
    );
    await api.clock.advance(0);
    const known = get("/muster/v1/status", ADMIN, "10.0.0.1");
    await api.clock.advance(2000);
    expect(await immediateStatus(known)).toBe(200);
    await api.clock.advance(600_000);
    // The last login attempts overflow the queue, whether or not they were throttled.
    expect(new Set((await Promise.all(guesses)).map(({ statusCode }) => statusCode))).toEqual(
      new Set([401, 429, 503]),
    );
  });

  test("a cached correct password is still delayed for a throttled source", async () => {
    addViewer("eve", "look");
    const EVE = basic("eve", "look");
    for (const who of [ADMIN, EVE]) expect((await get("/muster/v1/status", who)).statusCode).toBe(200);
    for (const source of ["10.0.0.7", "10.0.0.8", "10.0.0.9"]) await failLogins(10, source);
    await failLogins(1, "10.0.0.9", "nobody"); // This failure starts the login delay.
    expect(await immediateStatus(get("/muster/v1/status", ADMIN, "10.0.0.9"))).toBeNull();
    // Not delayed: an untargeted user at the same address (as behind a proxy), or the targeted user at another address.
    expect(await immediateStatus(get("/muster/v1/status", EVE, "10.0.0.9"))).toBe(200);
    expect(await immediateStatus(get("/muster/v1/status", ADMIN))).toBe(200);
    await api.clock.advance(2000);
  });

  test("repeating one wrong password costs one hash and triggers no throttling", async () => {
    for (let i = 0; i < 50; i += 1) {
      const response = await get("/muster/v1/status", basic("admin", "old"), "10.0.0.9");
      expect(response.statusCode).toBe(401);
    }
    expect(api.passwords.hashes).toBe(1);
    expect(await immediateStatus(get("/muster/v1/status", ADMIN, "10.0.0.9"))).toBe(200);
  });

  test("a previously rejected password works once it is set", async () => {
    expect((await get("/muster/v1/status", basic("admin", "new"))).statusCode).toBe(401);
    const user = api.registry.state.users.get("admin");
    if (user === undefined) throw new Error("no admin");
    api.registry.state.users.set("admin", { ...user, verifier: api.passwords.verifier("new") });
    expect((await get("/muster/v1/status", basic("admin", "new"))).statusCode).toBe(200);
  });

  test("addresses in one IPv6 /64 count as one source", async () => {
    for (let i = 0; i < 11; i += 1) await failLogins(1, `2001:db8::${i + 1}`, `user-${i}`);
    expect(await immediateStatus(get("/muster/v1/status", basic("x", "x"), "2001:db8::ffff"))).toBeNull();
    expect(await immediateStatus(get("/muster/v1/status", basic("x", "x"), "2001:db8:0:1::1"))).toBe(401);
    await api.clock.advance(2000);
  });
});

describe("password verification cache", () => {
  beforeEach(() => api.createCluster());

  test("skips hashing for five minutes", async () => {
    await get("/muster/v1/status", ADMIN);
    await get("/api/v1/registry/node", ADMIN, "10.0.0.2");
    expect(api.passwords.hashes).toBe(1);
    await api.clock.advance(5 * 60_000);
    await get("/muster/v1/status", ADMIN);
    expect(api.passwords.hashes).toBe(2);
  });

  test("concurrent requests share one hash", async () => {
    api.passwords.hold();
    const responses = Promise.all(Array.from({ length: 20 }, () => get("/muster/v1/status", ADMIN)));
    await new Promise((resolve) => setImmediate(resolve));
    api.passwords.release();
    expect(new Set((await responses).map(({ statusCode }) => statusCode))).toEqual(new Set([200]));
    expect(api.passwords.hashes).toBe(1);
  });

  test("a password change takes effect immediately", async () => {
    await get("/muster/v1/status", ADMIN);
    const user = api.registry.state.users.get("admin");
    if (user === undefined) throw new Error("no admin");
    api.registry.state.users.set("admin", { ...user, verifier: api.passwords.verifier("new") });
    expect((await get("/muster/v1/status", ADMIN)).statusCode).toBe(401);
    expect((await get("/muster/v1/status", basic("admin", "new"))).statusCode).toBe(200);
  });

  test("rejects the old password if it changes during verification", async () => {
    api.passwords.hold();
    const response = get("/muster/v1/status", ADMIN);
    await new Promise((resolve) => setImmediate(resolve));
    const user = api.registry.state.users.get("admin");
    if (user === undefined) throw new Error("no admin");
    api.registry.state.users.set("admin", { ...user, verifier: api.passwords.verifier("new") });
    api.passwords.release();
    expect((await response).statusCode).toBe(401);
    expect((await get("/muster/v1/status", ADMIN)).statusCode).toBe(401);
    expect((await get("/muster/v1/status", basic("admin", "new"))).statusCode).toBe(200);
  });

  test("rejects a user deleted during verification", async () => {
    api.passwords.hold();
    const response = get("/muster/v1/status", ADMIN);
    await new Promise((resolve) => setImmediate(resolve));
    api.registry.state.users.delete("admin");
    api.passwords.release();
    expect((await response).statusCode).toBe(401);
  });

  test("a verification error does not count as a failed login", async () => {
    const verify = api.passwords.verify.bind(api.passwords);
    api.passwords.verify = () => Promise.reject(new AppError("overloaded", { what: "password checks" }));
    for (let i = 0; i < 12; i += 1) {
      expect((await get("/muster/v1/status", basic("admin", `w${i}`))).statusCode).toBe(503);
    }
    api.passwords.verify = verify;
    expect((await get("/muster/v1/status", ADMIN)).statusCode).toBe(200);
  });
});
