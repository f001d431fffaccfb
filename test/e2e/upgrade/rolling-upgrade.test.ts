import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { SUPPORTED_LEVEL, versionOfLevel } from "#shared/registry/rules-level.ts";
import { checkConsistency } from "#test/faults/netns/consistency-check.ts";
import { Load } from "#test/faults/netns/load-generator.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";
import { leaderOf, MAIN, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { PREVIOUS_VERSION, ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { untilClusterHealthy } from "#test/e2e/cluster/cluster-helpers.ts";
import {
  expectAgreement,
  expectNoDivergence,
  expectRefusals,
  makeLeader,
  untilLogCompacted,
  untilLevel,
  untilSnapshot,
} from "./upgrade-helpers.ts";

// Tests a rolling agent upgrade while clients write through every agent. No acknowledged write may be lost, and old and
// new agents must hold the same state throughout.

let released: ReleasedAgent;

beforeAll(async () => {
  released = await ReleasedAgent.unpack();
});
afterAll(() => released[Symbol.asyncDispose]());

/** Starts a cluster of three old-version agents with a write load on each. */
async function startUnderLoad(): Promise<{ fleet: TestFleet; agents: AgentProcess[]; load: Load }> {
  const fleet = await TestFleet.create({ main: released.main });
  const agents = await fleet.startCluster(3);
  const load = new Load(agents, { writers: 1, pauseMs: 100 });
  load.start();
  await load.untilMore(10);
  return { fleet, agents, load };
}

const others = (agents: readonly AgentProcess[], but: AgentProcess): [AgentProcess, AgentProcess] =>
  agents.filter((agent) => agent !== but) as [AgentProcess, AgentProcess];

/** Starts the agent from the entry point `main`, on its existing data directory. */
async function start(agent: AgentProcess, main: string): Promise<void> {
  agent.main = main;
  await agent.start();
}

/** Stops the agent and restarts it from `main`, as a host upgrade does. */
async function replace(agent: AgentProcess, main: string): Promise<void> {
  expect(await agent.stop()).toBe(0);
  await start(agent, main);
}

/** Starts an agent whose peers have compacted their logs, and waits for it to install a snapshot. */
async function untilCaughtUp(agent: AgentProcess, main: string): Promise<void> {
  const before = agent.output.length;
  await start(agent, main);
  await agent.until("installs a snapshot", async () =>
    agent.output.slice(before).includes("installed a snapshot"),
  );
}

/** Stops the load and asserts that every agent's state matches the responses that clients received. */
async function expectNoLostWrites(load: Load, agents: readonly AgentProcess[]): Promise<void> {
  await load.stop();
  expect({ ...(await checkConsistency(load, agents)), surprises: load.surprises }).toEqual({
    lost: [],
    doubled: [],
    untrue: [],
    different: [],
    surprises: [],
  });
  await expectAgreement(agents);
}

// By default, only the other order runs.
describe.runIf(IS_EXTENDED)(`upgrading from ${PREVIOUS_VERSION}, the leader last`, () => {
  let fleet: TestFleet;
  let agents: AgentProcess[];
  let load: Load;

  beforeAll(async () => {
    ({ fleet, agents, load } = await startUnderLoad());
  });

  afterAll(async () => {
    await fleet[Symbol.asyncDispose]();
    await load.stop();
  });

  test("loses no writes, raises the level at the end, and then rejects old agents", async () => {
    await upgradeAllAgents();
    await expectOldAgentRefusesNewData();
    await expectOldAgentCannotJoin();
  });

  async function upgradeAllAgents(): Promise<void> {
    const leader = await leaderOf(agents);
    for (const agent of [...others(agents, leader), leader]) {
      await replace(agent, MAIN);
      await load.untilMore(3, [agent]);
    }
    await untilLevel(agents, SUPPORTED_LEVEL);
    await expectNoLostWrites(load, agents);
    expectNoDivergence(agents);
  }

  async function expectOldAgentRefusesNewData(): Promise<void> {
    const [agent] = agents as [AgentProcess];
    await untilSnapshot([agent]);
    await expect(replace(agent, released.main)).rejects.toThrow("upgrade this agent");
    await start(agent, MAIN);
    await untilLevel(agents, SUPPORTED_LEVEL);
    await expectNoLostWrites(load, agents);
  }

  async function expectOldAgentCannotJoin(): Promise<void> {
    const late = await fleet.add();
    await late.start();
    expect((await late.join(agents)).status).toBe(200);
    const { error_details } = (await late.untilState("error")).json.bootstrap_status;
    expect(error_details.message).toMatch(
      `runs muster ${PREVIOUS_VERSION}, the cluster needs ${versionOfLevel(SUPPORTED_LEVEL)} or newer; upgrade it`,
    );
  }
});

describe(`upgrading from ${PREVIOUS_VERSION}, the leader first, with a long mixed-version phase`, () => {
  let fleet: TestFleet;
  let load: Load;
  /** The agents in upgrade order. */
  let [first, second, third] = [] as unknown as [AgentProcess, AgentProcess, AgentProcess];

  beforeAll(async () => {
    let agents: AgentProcess[];
    ({ fleet, agents, load } = await startUnderLoad());
    first = await leaderOf(agents);
    [second, third] = others(agents, first);
  });

  afterAll(async () => {
    await fleet[Symbol.asyncDispose]();
    await load.stop();
  });

  test("loses no writes through snapshots, joins and a downgrade, and raises the level", async () => {
    await installOldSnapshotOnNewAgent();
    await expectAgreementUnderNewLeader();
    await installNewSnapshotOnOldAgent();
    await joinThroughSponsorsOfOtherVersion();
    await downgradeOneAgent();
    await finishUpgrade();
  });

  async function installOldSnapshotOnNewAgent(): Promise<void> {
    expect(await first.stop()).toBe(0);
    await untilLogCompacted([second, third]);
    await untilCaughtUp(first, MAIN);
    await load.untilMore(3, [first]);
  }

  async function expectAgreementUnderNewLeader(): Promise<void> {
    await makeLeader(first);
    for (const agent of [first, second, third]) await load.untilMore(3, [agent]);
    for (const agent of [first, second]) await expectRefusals(agent);
    await expectAgreement([first, second, third]);
  }

  async function installNewSnapshotOnOldAgent(): Promise<void> {
    await replace(second, MAIN);
    expect(await third.stop()).toBe(0);
    await untilLogCompacted([first, second]);
    await untilCaughtUp(third, released.main);
    await load.untilMore(3, [third]);
  }

  async function joinThroughSponsorsOfOtherVersion(): Promise<void> {
    const [fourth, fifth] = [await fleet.add(), await fleet.add()];
    await Promise.all([start(fourth, MAIN), start(fifth, released.main)]);
    expect((await fourth.join([third])).status).toBe(200);
    expect((await fifth.join([first])).status).toBe(200);
    await Promise.all([fourth, fifth].map((agent) => agent.untilState("completed")));
    for (const agent of fleet.agents) await untilClusterHealthy(agent, 5);
    for (const agent of [fourth, fifth]) {
      await load.writeOnce(agent, `through ${agent.name}`);
      expect(load.newest([agent]).name).toBe(`through ${agent.name}`);
    }
    await expectAgreement(fleet.agents);
  }

  async function downgradeOneAgent(): Promise<void> {
    await replace(second, released.main);
    await load.untilMore(3, [second]);
    await expectAgreement(fleet.agents);
  }

  async function finishUpgrade(): Promise<void> {
    for (const agent of fleet.agents.filter(({ main }) => main !== MAIN)) await replace(agent, MAIN);
    await untilLevel(fleet.agents, SUPPORTED_LEVEL);
    await load.untilMore(3, [first]);
    await expectNoLostWrites(load, fleet.agents);
    expectNoDivergence(fleet.agents);
  }
});
