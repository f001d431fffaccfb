import { afterEach, beforeEach, expect, test } from "vitest";

import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";

const HALT_REASON = "the registry on this agent is damaged (at 70 it differs from 2 others')";

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
  const healthy = api.registry.status();
  api.registry.status = () => ({ ...healthy, halted: HALT_REASON, quarantined: true });
});
afterEach(() => api[Symbol.asyncDispose]());

test.each([
  ["GET", "/api/v1/zone"],
  ["GET", "/api/v1/registry/node?consistency=stale"],
  ["GET", "/muster/v1/members"],
  ["POST", "/api/v1/zone"],
])("with a corrupt registry, %s %s returns 503 with the reason", async (method, url) => {
  const headers = { ...ADMIN, "content-type": "application/json" };
  const payload = method === "POST" ? '{"name":"a"}' : undefined;
  const response = await api.app.inject({
    method: method as "GET",
    url,
    headers,
    ...(payload !== undefined && { payload }),
  });
  expect(response.statusCode).toBe(503);
  expect(response.body).toContain(HALT_REASON);
});

test("status and readiness still respond and report the corruption", async () => {
  const status = await api.app.inject({ url: "/muster/v1/status", headers: ADMIN });
  expect(status.statusCode).toBe(200);
  expect(status.json().registry.halted).toBe(HALT_REASON);
  const ready = await api.app.inject({ url: "/muster/v1/health/ready" });
  expect([ready.statusCode, ready.json().reason]).toEqual([503, HALT_REASON]);
});
