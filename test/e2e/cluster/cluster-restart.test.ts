import { once } from "node:events";
import { request, type IncomingMessage } from "node:http";

import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";

import { AUTH, leaderOf, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { basic } from "#test/support/clients/http-client.ts";

import { untilSettled } from "./cluster-helpers.ts";

// Tests stopping and restarting one, two or all agents of a cluster of three.

let fleet: TestFleet;
let agents: AgentProcess[];
const at = (index: number): AgentProcess => agents[index] as AgentProcess;

beforeAll(async () => {
  fleet = await TestFleet.create();
  agents = await fleet.startCluster(3);
  for (let i = 1; i <= 30; i += 1)
    expect((await at(i % 3).post("/api/v1/zone", { name: `zone ${i}` })).status).toBe(200);
});
beforeEach(() => untilSettled(agents));
afterAll(() => fleet[Symbol.asyncDispose]());

test("on SIGTERM the leader transfers leadership, finishes in-flight requests and exits with 0", async () => {
  const leader = await leaderOf(agents);
  // A request with an unfinished body keeps the leader from exiting.
  const body = JSON.stringify({ name: "begun before the end" });
  const inFlight = request(`${leader.plainUrl}/api/v1/zone`, {
    method: "POST",
    headers: {
      authorization: basic(AUTH),
      "content-type": "application/json",
      "content-length": body.length,
      expect: "100-continue",
    },
  });
  inFlight.flushHeaders();
  await once(inFlight, "continue");
  const responded = once(inFlight, "response") as Promise<[IncomingMessage]>;
  responded.catch(() => undefined); // The promise is awaited below.
  const code = leader.stop("SIGTERM");
  const rest = agents.filter((agent) => agent !== leader);
  const next = await leaderOf(rest);
  expect(leader.running).toBe(true);
  inFlight.end(body);
  const [{ statusCode }] = await responded;
  expect(statusCode).toBe(200);
  expect(await code).toBe(0);
  expect((await next.post("/api/v1/zone", { name: "while one is away" })).status).toBe(200);
  await leader.start();
  await leader.until("has caught up", async () => {
    const zones = (await leader.get("/api/v1/zone")).json?.data as { name: string }[] | undefined;
    return zones?.some(({ name }) => name === "while one is away") ?? false;
  });
});

test("the cluster recovers after all agents are killed and restarted", async () => {
  const before = (await at(0).get("/api/v1/zone?consistency=linearizable")).json.data;
  await Promise.all(agents.map((agent) => agent.stop("SIGKILL")));
  await Promise.all(agents.map((agent) => agent.start()));
  await leaderOf(agents);
  for (const agent of agents) {
    await agent.until("serves the registry again", async () => {
      const response = await agent.get("/api/v1/zone?consistency=linearizable");
      return response.status === 200 && JSON.stringify(response.json.data) === JSON.stringify(before);
    });
  }
  expect((await at(2).post("/api/v1/zone", { name: "after the power cut" })).status).toBe(200);
});

test("without a quorum, reads succeed and writes fail with 503 naming the missing hosts", async () => {
  const leader = await leaderOf(agents);
  const alive = agents.find((agent) => agent !== leader) as AgentProcess;
  const others = agents.filter((agent) => agent !== alive);
  const before = (await alive.get("/api/v1/zone?consistency=linearizable")).json.data;
  await Promise.all(others.map((agent) => agent.stop("SIGKILL")));
  await alive.until("knows that the majority is gone", async () => {
    const response = await alive.post("/api/v1/zone", { name: `never ${Date.now()}` });
    return (
      response.status === 503 &&
      response.headers["retry-after"] !== undefined &&
      /host-\d/.test(response.text)
    );
  });
  const read = await alive.get("/api/v1/zone");
  expect(read.status).toBe(200);
  expect(read.json.data).toEqual(before);
  const strict = await alive.get("/api/v1/zone?consistency=linearizable");
  expect(strict.status).toBe(503);
  await Promise.all(others.map((agent) => agent.start()));
  await alive.until("takes writes again", async () => {
    return (await alive.post("/api/v1/zone", { name: `again ${Date.now()}` })).status === 200;
  });
});
