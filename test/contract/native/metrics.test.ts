import { afterEach, beforeEach, expect, test } from "vitest";

import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
});
afterEach(() => api[Symbol.asyncDispose]());

const get = (url: string, headers: Record<string, string> = ADMIN) => api.app.inject({ url, headers });

test("serves metrics in Prometheus text format to authenticated users", async () => {
  expect((await get("/muster/v1/metrics", {})).statusCode).toBe(401);
  const { statusCode, headers, body } = await get("/muster/v1/metrics");
  expect(statusCode).toBe(200);
  expect(headers["content-type"]).toBe("text/plain; version=0.0.4; charset=utf-8");
  expect(body).toContain(
    `# TYPE muster_registry_applied_index gauge\nmuster_registry_applied_index ${api.registry.state.index}\n`,
  );
});

test("counts requests by dialect, method and status", async () => {
  await get("/api/v1/zone");
  await get("/api/v1/zone", {});
  await get("/nowhere");
  const { body } = await get("/muster/v1/metrics");
  expect(body).toContain('muster_http_requests_total{dialect="orchestrator",method="GET",status="200"} 1');
  expect(body).toContain('muster_http_requests_total{dialect="orchestrator",method="GET",status="401"} 1');
  expect(body).toContain('muster_http_requests_total{dialect="none",method="GET",status="404"} 1');
});

test("labels routes by pattern, so that clients cannot create labels", async () => {
  for (const url of ["/api/v1/zone/7", "/api/v1/zone/8", "/nowhere", "/api/v1/nowhere"]) await get(url);
  const { body } = await get("/muster/v1/metrics");
  const labels = 'method="GET",route="/api/v1/zone/:zone"';
  expect(body).toContain(`muster_http_route_duration_seconds_count{${labels}} 2`);
  expect(body).toContain(`muster_http_route_errors_total{${labels},class="4xx"} 2`);
  expect(body).not.toContain("nowhere");
});
