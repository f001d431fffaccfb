import { afterAll, beforeAll, expect, test } from "vitest";

import {
  AUTH,
  formCluster,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { membersOf } from "./cluster-helpers.ts";

// Tests a cluster too large for a full mesh, including agents of the previous release.

const OLD = 3;
const NEW = 16;
/** Maximum mesh connections of a non-voter: 10 neighbours and 5 voters. */
const LINKS_MAX = 10 + 5;

let released: ReleasedAgent;
let fleet: TestFleet;
let agents: AgentProcess[] = [];

beforeAll(async () => {
  released = await ReleasedAgent.unpack("0.6.0");
  fleet = await TestFleet.create();
  for (let i = 0; i < OLD + NEW; i += 1) agents.push(await fleet.add());
  const [old, young] = [agents.slice(0, OLD), agents.slice(OLD)];
  for (const agent of old) agent.main = released.main;
  // Start two agents at a time, so that a small machine does not time out.
  for (let i = 0; i < agents.length; i += 2)
    await Promise.all(agents.slice(i, i + 2).map((agent) => agent.start()));
  await formCluster(old);
  await Promise.all(young.map((agent) => agent.join(old)));
  await Promise.all(young.map((agent) => agent.untilState("completed")));
  await untilVoters(agents, 5);
});

afterAll(async () => {
  await fleet?.[Symbol.asyncDispose]();
  await released?.[Symbol.asyncDispose]();
});

/** Waits until every running agent reports exactly the `expected` agents as alive. */
async function untilAlive(expected: readonly AgentProcess[]): Promise<void> {
  const names = expected.map(({ name }) => name).toSorted();
  for (const agent of agents.filter(({ running }) => running)) {
    await agent.until(`sees that ${names.length} are alive`, async () => {
      const members = await membersOf(agent);
      const alive = members.filter(({ liveness }) => liveness === "alive").map(({ name }) => name);
      return alive.toSorted().join() === names.join();
    });
  }
}

async function linksOf(agent: AgentProcess): Promise<number> {
  return Number(
    /^muster_mesh_connections (\d+)/m.exec(
      (await agent.call("/muster/v1/metrics", { auth: AUTH })).text,
    )?.[1],
  );
}

async function isVoter(agent: AgentProcess): Promise<boolean> {
  const own = (await membersOf(agent)).find(({ name }) => name === agent.name);
  return own?.role === "leader" || own?.role === "voter";
}

test("every agent sees all members alive, and non-voters keep few connections", async () => {
  await untilAlive(agents);
  for (const agent of agents.slice(OLD)) {
    if (await isVoter(agent)) continue;
    // Connections opened before the agent had the member list are closed once unused.
    await agent.until("keeps few links", async () => (await linksOf(agent)) <= LINKS_MAX);
  }
});

test("every agent detects the failure and return of an old and a new agent", async () => {
  await untilAlive(agents);
  const lost = [agents[1], agents.at(-1)] as AgentProcess[];
  for (const agent of lost) await agent.stop("SIGKILL");
  await untilAlive(agents.filter((agent) => !lost.includes(agent)));
  await Promise.all(lost.map((agent) => agent.start()));
  await untilAlive(agents);
});

test("a write through one agent is readable on old and new agents", async () => {
  const [first, last] = [agents[0], agents.at(-1)] as [AgentProcess, AgentProcess];
  let index: unknown;
  await last.until("takes a write", async () => {
    const { status, headers } = await last.post("/api/v1/zone", { name: "zone 1" });
    index = headers["x-muster-index"];
    return status === 200;
  });
  for (const agent of [first, ...agents.slice(OLD)]) {
    const { json } = await agent.get(`/api/v1/zone?min_index=${String(index)}`);
    expect(json.data).toMatchObject([{ name: "zone 1" }]);
  }
});
