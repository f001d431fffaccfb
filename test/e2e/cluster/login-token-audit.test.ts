import { expect, test } from "vitest";

import { TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { call } from "#test/support/clients/http-client.ts";

test("a login token issued on one host works on another, and both hosts audit its use", async () => {
  await using fleet = await TestFleet.create();
  const [first, second] = (await fleet.startCluster(2)) as [AgentProcess, AgentProcess];
  await first.post("/v1/users", { email: "otto", password: "a long password", role: "operator" });
  const onSocket = (body: object) =>
    call("http://localhost/muster/v1/login-tokens", { method: "POST", body, socketPath: first.socketPath });
  expect((await onSocket({ note: "for nobody" })).status).toBe(400);
  const { id, token } = (await onSocket({ note: "night job", user: "otto" })).json;

  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
  const post = (path: string, body: object) => second.call(path, { method: "POST", body, headers });
  expect((await post("/muster/v1/tokens", {})).status).toBe(403);
  expect((await post("/2/nodes/host-2/modify", { drained: true })).status).toBe(200);

  await second.stop("SIGKILL");
  await second.start();
  for (const agent of [first, second]) {
    const audit = () => agent.call("/muster/v1/audit?consistency=linearizable&limit=3", { headers });
    await agent.until("reads", async () => (await audit()).status === 200);
    expect((await audit()).json.entries).toMatchObject([
      { user: "admin@example.com", host: "host-1", api: "redis", objects: ["users/otto"] },
      { user: "local", host: "host-1", api: "native", action: "login_token.issue" },
      { user: "otto", token: id, host: "host-2", api: "ganeti", request: "POST /2/nodes/host-2/modify" },
    ]);
  }
  await first.untilLogged('"user":"admin@example.com","action":"user.create","objects":"users/otto"');
  await first.post("/muster/v1/leader", { to: "host-1" });
  await second.until("has audited the transfer", async () => {
    return (await second.get("/muster/v1/audit?about=leader.transfer")).json.entries.length === 1;
  });
});
