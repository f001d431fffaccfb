import { expect, test } from "vitest";

import { MINIMAL_REQUEST } from "#test/contract/redis/bootstrap-examples.ts";
import { ADMIN, FakeApi, VIEWER } from "#test/support/fakes/fake-api.ts";

// Tests the minimum length on every route that sets a user's password.

/** Seven characters each: in ASCII, in eight UTF-16 units, and in eight code points before normalization. */
const TOO_SHORT = ["seven77", "seven7\u{1F511}", "seven7e\u0301"];
const RULE = "must have at least 8 characters";

test.each<["POST" | "PUT" | "PATCH", string, (password: string) => object]>([
  ["POST", "/muster/v1/users", (password) => ({ name: "ann", password })],
  ["PATCH", "/muster/v1/users/eve", (password) => ({ password })],
  ["POST", "/muster/v1/users/eve/revoke", (password) => ({ since_ms: 1, password })],
  ["POST", "/v1/users", (password) => ({ email: "ann", password })],
  ["PUT", "/v1/users/2", (password) => ({ password })],
  ["PUT", "/v1/users/password", (password) => ({ username: "eve", new_password: password })],
])(
  "%s %s needs eight characters, while an existing shorter password logs in",
  async (method, url, bodyOf) => {
    await using api = new FakeApi();
    await api.createCluster();
    await api.addViewer();
    await api.registry.submit({ type: "cluster.configure", password_min_length: 4 }, { by: "admin" });
    const set = (password: string) =>
      api.app.inject({ method, url, payload: bodyOf(password), headers: ADMIN });
    for (const password of TOO_SHORT) {
      const { statusCode, body } = await set(password);
      expect([statusCode, body]).toEqual([400, expect.stringContaining(RULE)]);
    }
    expect((await api.app.inject({ url: "/v1/cluster", headers: VIEWER })).statusCode).toBe(200);
    expect((await set("eight888")).statusCode).toBeLessThan(300);
  },
);

test("the first administrator's password needs eight characters", async () => {
  await using api = new FakeApi();
  const payload = { ...MINIMAL_REQUEST, credentials: { username: "admin", password: "seven77" } };
  const response = await api.app.inject({ method: "POST", url: "/v1/bootstrap/create_cluster", payload });
  expect([response.statusCode, response.body]).toEqual([400, expect.stringContaining(RULE)]);
});
