import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { ADMIN, basic, FakeApi, VIEWER } from "#test/support/fakes/fake-api.ts";

// Tests user management in the Redis Enterprise API. Password data must never be returned or logged.

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

type Method = "GET" | "POST" | "PUT" | "DELETE";

function call(method: Method, url: string, payload?: object, headers: Record<string, string> = ADMIN) {
  return api.app.inject({
    method,
    url,
    headers,
    ...(payload === undefined ? {} : { payload }),
  });
}

const ALICE = { email: "alice@example.com", password: "wonder-land", name: "Alice", role: "admin" };
const login = (user: { readonly email: string; readonly password: string }) =>
  basic(user.email, user.password);

describe("/v1/users", () => {
  test("initially lists only the administrator", async () => {
    expect((await call("GET", "/v1/users")).json()).toEqual([
      {
        uid: 1,
        email: "admin",
        name: "Administrator",
        role: "admin",
        role_uids: [1],
        auth_method: "regular",
        status: "active",
        email_alerts: false,
        password_issue_date: "2023-11-14T22:13:20Z",
      },
    ]);
  });

  test("creates, reads, updates and deletes a user", async () => {
    const made = await call("POST", "/v1/users", {
      ...ALICE,
      email_alerts: true,
      auth_method: "regular",
      bdb: 1,
    });
    const shown = {
      uid: 2,
      email: "alice@example.com",
      name: "Alice",
      role: "admin",
      role_uids: [1],
      auth_method: "regular",
      status: "active",
      email_alerts: true,
      password_issue_date: "2023-11-14T22:13:20Z",
    };
    expect([made.statusCode, made.json()]).toEqual([200, shown]);
    expect((await call("GET", "/v1/users/2", undefined, login(ALICE))).json()).toEqual(shown);

    const changes = { name: "A.", role: "viewer", email_alerts: false };
    const changed = await call("PUT", "/v1/users/2", { ...changes, email: ALICE.email });
    expect([changed.statusCode, changed.json()]).toEqual([200, { ...shown, ...changes, role_uids: [3] }]);
    expect((await call("PUT", "/v1/users/2", {}, login(ALICE))).statusCode).toBe(403);

    await call("PUT", "/v1/users/2", { password: "looking-glass" });
    expect((await call("GET", "/v1/users", undefined, login(ALICE))).statusCode).toBe(401);
    const fresh = basic(ALICE.email, "looking-glass");
    expect((await call("GET", "/v1/users", undefined, fresh)).json()).toHaveLength(2);

    const gone = await call("DELETE", "/v1/users/2");
    expect([gone.statusCode, gone.body]).toEqual([200, ""]);
    expect((await call("GET", "/v1/users/2")).statusCode).toBe(404);
    expect((await call("GET", "/v1/users", undefined, fresh)).statusCode).toBe(401);
  });

  test("password data never appears in responses or logs", async () => {
    const responses = [
      await call("POST", "/v1/users", ALICE),
      await call("POST", "/v1/users", { ...ALICE, password: 7 }),
      await call("GET", "/v1/users"),
      await call("GET", "/v1/users/2", undefined, login(ALICE)),
      await call("PUT", "/v1/users/2", { password: "look\u0000ing-glass" }),
      await call("PUT", "/v1/users/2", { password: "looking-glass", role: "viewer" }),
      await call("GET", "/v1/users", undefined, login(ALICE)),
      await call("PUT", "/v1/users/2", {}, basic(ALICE.email, "looking-glass")),
      await call("DELETE", "/v1/users/2"),
      await call("GET", "/v1/users/2"),
    ];
    const output = responses.map(({ body }) => body).join() + JSON.stringify(api.log.lines);
    for (const secret of ["wonder-land", "ing-glass", "stored_key", "server_key", "salt", "scrypt"]) {
      expect(output).not.toContain(secret);
    }
  });

  test("the role defaults to viewer", async () => {
    const { role: _, ...plain } = ALICE;
    expect((await call("POST", "/v1/users", plain)).json().role).toBe("viewer");
  });

  test.each([
    [{ role: "admin" }, "admin"],
    [{ role: "viewer" }, "viewer"],
    [{ role: "cluster_viewer" }, "viewer"],
    [{ role: "db_viewer" }, "viewer"],
    [{ role: "", role_uids: [1] }, "admin"],
    [{ role_uids: [3, 5] }, "viewer"],
    [{ role: "admin", role_uids: [1] }, "admin"],
  ])("%j maps to the role %s", async (given, role) => {
    const { role: _, ...plain } = ALICE;
    expect((await call("POST", "/v1/users", { ...plain, ...given })).json().role).toBe(role);
  });

  test.each([
    [{ role: "db_member" }, "role_not_supported", "role"],
    [{ role: "constructor" }, "role_not_supported", "role"],
    [{ role: undefined, role_uids: [2] }, "role_not_supported", "role_uids"],
    [{ role: "admin", role_uids: [3] }, "role_not_supported", "role"],
    [{ auth_method: "certificate" }, "auth_method_not_supported", "auth_method"],
  ])("%j: 406", async (given, code, field) => {
    const response = await call("POST", "/v1/users", { ...ALICE, ...given });
    expect([response.statusCode, response.json().error_code, response.json().error_details.field]).toEqual([
      406,
      code,
      field,
    ]);
    expect(api.registry.state.users.size).toBe(1);
  });

  test.each([
    ["email", undefined],
    ["email", ""],
    ["email", "a:b"],
    ["email", "a<b"],
    ["email", 1],
    ["password", undefined],
    ["password", ""],
    ["password", "a\nb"],
    ["password", 1],
    ["name", 1],
    ["role", 1],
    ["role_uids", ["1"], "role_uids.0"],
    ["email_alerts", "yes"],
  ])("%s of %j: 400", async (field, value, expectedField = field) => {
    const response = await call("POST", "/v1/users", { ...ALICE, [field]: value });
    expect([response.statusCode, response.json().error_code, response.json().error_details.field]).toEqual([
      400,
      "config_error",
      expectedField,
    ]);
    expect(api.registry.state.users.size).toBe(1);
  });

  test("the email is unique and immutable", async () => {
    await call("POST", "/v1/users", ALICE);
    const twice = await call("POST", "/v1/users", ALICE);
    expect([twice.statusCode, twice.json().error_code]).toEqual([409, "email_already_exists"]);
    const renamed = await call("PUT", "/v1/users/2", { email: "bob" });
    expect([renamed.statusCode, renamed.json().error_code]).toEqual([406, "email_fixed"]);
  });

  test("the last administrator cannot be deleted or demoted", async () => {
    for (const response of [
      await call("DELETE", "/v1/users/1"),
      await call("PUT", "/v1/users/1", { role: "viewer" }),
    ]) {
      expect([response.statusCode, response.json().error_code]).toEqual([406, "change_refused"]);
    }
    await call("POST", "/v1/users", ALICE);
    expect((await call("DELETE", "/v1/users/1")).statusCode).toBe(200);
  });

  test.each(["9", "x", "01"])("the uid %s returns 404", async (uid) => {
    for (const response of [
      await call("GET", `/v1/users/${uid}`),
      await call("PUT", `/v1/users/${uid}`, {}),
      await call("DELETE", `/v1/users/${uid}`),
    ]) {
      expect([response.statusCode, response.json().error_code]).toEqual([404, "user_not_found"]);
    }
  });

  test("a viewer can read but not write", async () => {
    await api.addViewer();
    expect((await call("GET", "/v1/users", undefined, VIEWER)).json()).toHaveLength(2);
    expect((await call("POST", "/v1/users", ALICE, VIEWER)).statusCode).toBe(403);
    expect((await call("PUT", "/v1/users/1", {}, VIEWER)).statusCode).toBe(403);
    expect((await call("DELETE", "/v1/users/2", undefined, VIEWER)).statusCode).toBe(403);
  });

  test("rejects Idempotency-Key only on requests that contain a password", async () => {
    const key = { ...ADMIN, "idempotency-key": "k" };
    const response = await call("POST", "/v1/users", ALICE, key);
    expect([response.statusCode, response.json().error_details.field]).toEqual([400, "Idempotency-Key"]);
    await call("POST", "/v1/users", ALICE);
    expect((await call("DELETE", "/v1/users/2", undefined, key)).statusCode).toBe(200);
  });

  test("a stale If-Match returns 412", async () => {
    const { etag } = (await call("GET", "/v1/users/1")).headers;
    const mine = { ...ADMIN, "if-match": String(etag) };
    expect((await call("PUT", "/v1/users/1", { name: "A" }, mine)).statusCode).toBe(200);
    expect((await call("PUT", "/v1/users/1", { name: "B" }, mine)).statusCode).toBe(412);
  });
});

describe("/v1/roles", () => {
  test("lists role uids that can be assigned to users", async () => {
    await api.addViewer();
    const roles = (await call("GET", "/v1/roles", undefined, VIEWER)).json();
    expect(roles).toEqual([
      { uid: 1, name: "Admin", management: "admin" },
      { uid: 3, name: "Cluster Viewer", management: "cluster_viewer" },
      { uid: 100, name: "Operator", management: "operator" },
      { uid: 101, name: "Deployer", management: "none" },
    ]);
    for (const { uid } of roles as { readonly uid: number }[]) {
      const { role: _role, ...bob } = { ...ALICE, email: `bob-${uid}@example.com`, role_uids: [uid] };
      expect((await call("POST", "/v1/users", bob)).json().role_uids).toEqual([uid]);
      expect((await call("GET", `/v1/roles/${uid}`)).json().uid).toBe(uid);
    }
    expect((await call("GET", "/v1/roles/2")).statusCode).toBe(404);
  });
});

describe("/v1/users/password", () => {
  const url = "/v1/users/password";

  test("replaces a user's password, and without a name the caller's own", async () => {
    await call("POST", "/v1/users", ALICE);
    const change = { username: ALICE.email, old_password: ALICE.password, new_password: "looking-glass" };
    const changed = await call("PUT", url, change);
    expect([changed.statusCode, changed.body]).toEqual([200, ""]);
    expect((await call("GET", "/v1/users", undefined, login(ALICE))).statusCode).toBe(401);
    const alice = login({ email: ALICE.email, password: "looking-glass" });
    expect((await call("PUT", url, { new_password: "the snark" }, alice)).statusCode).toBe(200);
    expect((await call("GET", "/v1/users", undefined, alice)).statusCode).toBe(401);
    expect((await call("PUT", url, { username: "nobody", new_password: "x" })).json().error_code).toBe(
      "user_not_found",
    );
  });

  test("rejects adding a second password or deleting the only one", async () => {
    const body = { username: "admin", old_password: "a", new_password: "b" };
    for (const [method, code] of [
      ["POST", "one_password_only"],
      ["DELETE", "cannot_delete_last_password"],
    ] as const) {
      const { statusCode, json } = await call(method, url, body);
      expect([statusCode, json().error_code]).toEqual([406, code]);
    }
  });
});
