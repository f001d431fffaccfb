import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { untilDown, WebServer } from "#test/support/instances/nginx-server.ts";

// Tests a service cluster of three web servers on separate hosts through failures and recoveries.

let fleet: TestFleet;
const servers: WebServer[] = [];
beforeEach(async () => {
  fleet = await TestFleet.create();
});
afterEach(async () => {
  for (const server of servers.splice(0)) server.signal("SIGKILL");
  await fleet[Symbol.asyncDispose]();
});

test("a service is reported down, then up again, after a crash, a hang and a host failure", async () => {
  const agents: AgentProcess[] = [];
  for (let n = 1; n <= 3; n += 1) {
    const server = new WebServer(join(fleet.root, `nginx-${n}`), `${fleet.net.address(n)}:14000`);
    servers.push(server);
    await server.start();
    agents.push(await fleet.add({ MUSTER_SERVICES: server.servicesSetting }));
  }
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  const [first, second, third] = agents as [AgentProcess, AgentProcess, AgentProcess];
  const [killed, stopped] = servers as [WebServer, WebServer];
  await untilDown(second, 0);

  killed.signal("SIGKILL");
  await untilDown(second, 1);
  await killed.start();
  await untilDown(second, 0);

  stopped.signal("SIGSTOP");
  await untilDown(third, 1);
  stopped.signal("SIGCONT");
  await untilDown(third, 0);

  await first.stop("SIGKILL");
  await untilDown(second, 1);
  const { json } = await second.get("/muster/v1/services");
  const own = (json.services as { host: string; name: string; state: string; up: boolean }[]).find(
    ({ host, name }) => host === first.name && name === "nginx",
  );
  expect(own, "its web server goes on, but nobody can tell").toMatchObject({ state: "pass", up: false });
  await first.start();
  await untilDown(second, 0);
});
