import { afterAll, beforeAll, expect, test } from "vitest";

import { NATIVE_ROUTES } from "#shared/contract/native-routes.ts";
import { ADMIN, FakeApi } from "#test/support/fakes/fake-api.ts";

let api: FakeApi;

beforeAll(async () => {
  api = new FakeApi({}, { consoles: {} as never });
  await api.createCluster();
});
afterAll(() => api[Symbol.asyncDispose]());

function send(request: string, payload?: object) {
  const [method, path] = request.split(" ") as ["GET", string];
  return api.app.inject({ method, url: `/muster/v1${path}`, headers: ADMIN, ...(payload && { payload }) });
}

test.for<[request: string, field: string, body?: object]>([
  ["POST /databases", "durabilty", { name: "a", durabilty: "safe" }],
  ["POST /databases/sets/a/switch", "host", { host: "b" }],
  ["POST /databases/sets/a/scale", "promise", { replicas: 1, promise: "safe" }],
  ["POST /databases/a/restore", "copies", { copies: 1 }],
  ["POST /runs/1/attach", "terminal.term", { command: ["sh"], terminal: { rows: 1, columns: 1, term: "" } }],
  ["DELETE /databases/sets/a", "backup", { backup: false }],
  ["DELETE /databases/sets/a?dry_run=true", "dry_run"],
  ["DELETE /dry-run/muster/v1/databases/sets/a?bakup=false", "bakup"],
  ["POST /cluster/yield?index=1", "index"],
  ["GET /health/ready?write=true", "write"],
  ["GET /members?force=true", "force"],
])("%s is refused for its field %s", async ([request, field, body]) => {
  const response = await send(request, body);
  expect([response.statusCode, response.json().error.message]).toEqual([
    400,
    `${field}: is not a known field`,
  ]);
});

test("every read without a path parameter refuses an unknown query field, except the dashboard's page", async () => {
  const tolerant = [];
  for (const endpoint of Object.keys(NATIVE_ROUTES).filter((one) => /^GET [^:]*$/.test(one))) {
    const { statusCode } = await send(`${endpoint}?surplus=1`);
    if (statusCode !== 400) tolerant.push([endpoint, statusCode]);
  }
  expect(tolerant).toEqual([
    ["GET /local/services", 403],
    ["GET /dashboard", 200],
  ]);
});

test.for<[request: string, status: number, body?: object]>([
  ["GET /issues?index=1&wait=1s&consistency=stale", 200],
  ["GET /audit?limit=1&min_index=1", 200],
  ["POST /elastic-clusters/a/resize?force=true", 404, { size: 1 }],
  ["POST /elastic-clusters/a/restart?force=true", 404, {}],
  ["PATCH /databases/sets/a", 404, { options: { anything: { nested: 1 } } }],
])("%s passes validation", async ([request, status, body]) => {
  expect((await send(request, body)).statusCode).toBe(status);
});
