import { once } from "node:events";
import { createServer, type IncomingHttpHeaders } from "node:http";
import type { AddressInfo } from "node:net";

import { expect, test } from "vitest";

import { runHealthCheck } from "#agent/services/run-health-check.ts";
import { balancerOf, healthCheckOf, type HealthCheck } from "#shared/scaling-groups/health-check.ts";
import { GroupWorld } from "#test/sim/groups/group-world.ts";

async function checksOf(web: object) {
  const world = new GroupWorld(1);
  await world.outcomeOf(world.apply({ web: { image: "web", port: 8080, health: "/up", ...web } }));
  const group = world.group();
  return {
    agent: healthCheckOf(world.state, { cluster: group.id, profile: group.profile }) as HealthCheck,
    balancer: balancerOf(world.state, group)?.monitor,
  };
}

async function run(check: HealthCheck) {
  let headers: IncomingHttpHeaders = {};
  await using server = createServer((request, response) => {
    ({ headers } = request);
    response.writeHead(503).end();
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  const why = await runHealthCheck(check, { host: "127.0.0.1", port });
  return { why, port, headers };
}

test("a site's check has its name, and the ID that 0.5.0 computes without one", async () => {
  const [plain, site] = [await checksOf({}), await checksOf({ https: "shop.example.com" })];
  expect((await run(site.agent)).headers).toMatchObject({
    host: "shop.example.com",
    "x-forwarded-proto": "https",
  });
  expect(site.balancer?.http).toEqual(site.agent.http);
  const { headers, port } = await run(plain.agent);
  expect([headers.host, headers["x-forwarded-proto"]]).toEqual([`127.0.0.1:${port}`, undefined]);
  expect([plain.agent.id, site.agent.id]).toEqual([2_517_814_137_685_682, 2_517_814_137_685_682]);
});

test.each([
  ["200-399", "2xx or 3xx"],
  ["200-204,301,302", "200-204 or 301 or 302"],
  ["200", "200"],
])("a failure names the statuses %s as %s", async (codes, text) => {
  const { agent } = await checksOf({});
  const { why } = await run({ ...agent, http: { method: "GET", path: "/", codes } });
  expect(why).toBe(`HTTP 503 Service Unavailable, expected ${text}`);
});
