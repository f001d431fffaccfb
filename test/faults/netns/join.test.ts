import { expect } from "vitest";

import { leaderOf, untilVoters, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

import { untilAllAlive } from "./expectations.ts";
import { pause } from "./load-generator.ts";
import { scenario } from "./scenario.ts";

/** Number of concurrent joins that two cores can handle. A cluster is designed for 100. */
const STORM = 20;

/** Returns the sorted uids of all members according to one agent. */
async function uidsOf(agent: AgentProcess): Promise<number[]> {
  const { json } = await agent.get("/muster/v1/members");
  return (json.members as { uid: number }[]).map(({ uid }) => uid).toSorted((a, b) => a - b);
}

function upTo(count: number): number[] {
  return Array.from({ length: count }, (_, i) => i + 1);
}

/** Retries the cluster join after each failure until it completes. */
async function joinWithRetry(joiner: AgentProcess, sponsors: readonly AgentProcess[]): Promise<void> {
  await joiner.until("has joined", async () => {
    const state = await joiner.bootstrapState();
    if (state === "idle" || state === "error") await joiner.join(sponsors);
    return state === "completed";
  });
}

scenario(`join storm: ${STORM} hosts at once`, "long", async (harness) => {
  const [first] = (await harness.startCluster(1)) as [AgentProcess];
  await harness.startLoad();
  const joiners = await harness.startAgents(STORM);
  const beganMs = performance.now();
  const responses = await Promise.all(joiners.map((joiner) => joiner.join([first])));
  expect(responses.map(({ status }) => status)).toEqual(joiners.map(() => 200));
  await Promise.all(joiners.map((joiner) => joiner.untilState("completed")));
  const tookMs = performance.now() - beganMs;
  await untilVoters(harness.agents, 5);
  await untilAllAlive(harness.agents);
  expect(await uidsOf(first)).toEqual(upTo(STORM + 1));
  return `all joined after ${Math.round(tookMs)} ms`;
});

scenario("a joiner is killed at random moments and tries again", "long", async (harness) => {
  const members = await harness.startCluster(3);
  await harness.startLoad({ writers: 1, pauseMs: 150 });
  const joiners = await harness.startAgents(3);
  const atMs: number[] = [];
  for (const joiner of joiners) {
    for (let attempt = 0; attempt < 4; attempt += 1) {
      if ((await joiner.bootstrapState()) === "completed") break;
      await joiner.join([harness.anyOf(members)]);
      const afterMs = harness.random.between(0, 300);
      atMs.push(afterMs);
      await pause(afterMs);
      await joiner.stop("SIGKILL");
      await joiner.start();
      expect(["idle", "error", "completed"]).toContain(await joiner.bootstrapState());
    }
    await joinWithRetry(joiner, members);
  }
  const [later] = (await harness.startAgents(1)) as [AgentProcess];
  await later.join(members);
  await later.untilState("completed");
  await untilAllAlive(harness.agents);
  expect((await uidsOf(later)).length).toBe(7);
  expect(new Set(await uidsOf(later)).size).toBe(7);
  return `killed after ${atMs.join(", ")} ms`;
});

scenario("join while one of three voters is dead, and while the leader dies", "long", async (harness) => {
  const voters = await harness.startCluster(3);
  const load = await harness.startLoad();
  const [early, late] = (await harness.startAgents(2)) as [AgentProcess, AgentProcess];

  const leader = await leaderOf(voters);
  const [dead, other] = harness.others(leader).filter((agent) => voters.includes(agent)) as [
    AgentProcess,
    AgentProcess,
  ];
  await dead.stop("SIGKILL");
  await early.join([other]);
  await early.untilState("completed");
  await dead.start();
  await load.untilMore(5, [dead]);

  const second = await leaderOf(voters);
  await late.join(voters);
  await pause(harness.random.between(0, 200));
  await second.stop("SIGKILL");
  await joinWithRetry(late, voters);
  await second.start();
  await untilAllAlive(harness.agents);
  expect(await uidsOf(late)).toHaveLength(5);
});
