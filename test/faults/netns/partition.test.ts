import { expect } from "vitest";

import { AUTH, leaderOf, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

import { untilAllAlive } from "./expectations.ts";
import { pause } from "./load-generator.ts";
import { scenario } from "./scenario.ts";

/** Performs a local read and returns the staleness that it reports, in milliseconds. */
async function ageOf(agent: AgentProcess): Promise<number> {
  const response = await agent.get("/api/v1/zone");
  expect(response.status).toBe(200);
  return Number(response.headers["x-muster-age-ms"]);
}

/**
 * Asserts that an agent without quorum rejects writes in the dialect's error format, and serves local reads that report
 * growing staleness.
 */
async function expectMinority(agent: AgentProcess): Promise<void> {
  await agent.until("refuses writes", async () => {
    const response = await agent.post("/api/v1/zone", { name: `minority ${performance.now()}` });
    if (response.status === 504) return false;
    expect(response.status).toBe(503);
    expect(response.json).toMatchObject({
      error: { code: 202, message: "quorum_lost" },
      data: {},
      status: false,
    });
    expect(Number(response.headers["retry-after"])).toBeGreaterThan(0);
    return true;
  });
  const [before, beganMs] = [await ageOf(agent), performance.now()];
  await pause(1000); // Proves that nothing refreshes the replica in this time.
  const passedMs = performance.now() - beganMs;
  // Allow some slack: each age was sampled at an unknown point during its request.
  expect(await ageOf(agent)).toBeGreaterThanOrEqual(before + passedMs - 100);
  expect((await agent.get("/api/v1/zone?consistency=linearizable")).status).toBe(503);
}

/**
 * Asserts that a tag set through the former leader's Ganeti API reaches all agents. In real Ganeti, a former master
 * reports success after a partition without replicating the tag.
 */
async function expectNoLostTag(agents: readonly AgentProcess[], former: AgentProcess): Promise<void> {
  await former.until("its job is a success", async () => {
    const { status, json: id } = await tag(former, "after");
    if (status !== 200) return false;
    return (await former.get(`/2/jobs/${String(id)}`)).json?.status === "success";
  });
  for (const agent of agents)
    expect((await agent.get("/2/tags?consistency=linearizable")).json).toEqual(["after"]);
}

const tag = (agent: AgentProcess, name: string) =>
  agent.call(`/2/tags?tag=${name}`, { method: "PUT", auth: AUTH });

scenario(
  "in a full partition only the side with a quorum accepts writes, and both sides converge afterwards",
  "short",
  async (harness) => {
    const agents = await harness.startCluster(3);
    const load = await harness.startLoad();
    const isolated = await leaderOf(agents);
    const majority = harness.others(isolated);
    await harness.network.cut(harness.hosts(isolated), harness.hosts(...majority));
    await load.untilMore(30, majority);
    await expectMinority(isolated);
    expect((await tag(isolated, "lost")).status).toBe(503);
    await harness.network.heal();
    await load.untilMore(10, [isolated]);
    await expectNoLostTag(agents, isolated);
    await untilAllAlive(agents);
  },
);

scenario("two of five hosts rejoin automatically after a one-minute partition", "long", async (harness) => {
  const agents = await harness.startCluster(5);
  const load = await harness.startLoad({ writers: 1, pauseMs: 150 });
  const [one, two, ...majority] = harness.random.shuffle(agents) as [
    AgentProcess,
    AgentProcess,
    ...AgentProcess[],
  ];
  await harness.network.cut(harness.hosts(one, two), harness.hosts(...majority));
  const over = pause(60_000);
  await load.untilMore(30, majority);
  await expectMinority(one);
  await expectMinority(two);
  await over;
  await harness.network.heal();
  await load.untilMore(10, [one]);
  await load.untilMore(10, [two]);
  await untilAllAlive(agents);
});
