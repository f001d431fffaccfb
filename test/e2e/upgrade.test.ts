import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { judge } from "#test/netns/judge.ts";
import { Load } from "#test/netns/load.ts";
import { leaderOf, MAIN, TestFleet, type AgentProcess } from "#test/support/agents.ts";
import { Released } from "#test/support/released.ts";

import { untilWhole } from "./cluster-view.ts";
import {
  expectAgreement,
  expectNoGroups,
  expectNoTrouble,
  expectRefusals,
  lead,
  untilForgotten,
  untilGroup,
  untilSnapshot,
} from "./upgrades.ts";

// Agents are replaced by newer ones, host by host, while clients write through all of them: nothing that was acknowledged is lost, and old and
// new hold the same state all the while.

let released: Released;

beforeAll(async () => {
  released = await Released.unpack();
});

afterAll(async () => {
  await released[Symbol.asyncDispose]();
});

/** A cluster of three released agents, and clients at work on each. */
async function underWay(): Promise<{ fleet: TestFleet; agents: AgentProcess[]; load: Load }> {
  const fleet = await TestFleet.create({ main: released.main });
  const agents = await fleet.formed(3);
  const load = new Load(agents, { writers: 1, pauseMs: 100 });
  load.start();
  await load.untilMore(10);
  return { fleet, agents, load };
}

const others = (agents: readonly AgentProcess[], but: AgentProcess): [AgentProcess, AgentProcess] =>
  agents.filter((agent) => agent !== but) as [AgentProcess, AgentProcess];

/** Starts that program on the agent's data folder. */
async function start(agent: AgentProcess, main: string): Promise<void> {
  agent.main = main;
  await agent.start();
}

/** What an upgrade of one host does. */
async function replace(agent: AgentProcess, main: string): Promise<void> {
  expect(await agent.stop()).toBe(0);
  await start(agent, main);
}

/** Starts an agent behind whose back the others have forgotten their logs. */
async function untilCaughtUp(agent: AgentProcess, main: string): Promise<void> {
  const before = agent.output.length;
  await start(agent, main);
  await agent.until("installs a snapshot", async () =>
    agent.output.slice(before).includes("installed a snapshot"),
  );
}

/** What the clients were told is what every agent holds. */
async function expectAll(load: Load, agents: readonly AgentProcess[]): Promise<void> {
  await load.stop();
  expect({ ...(await judge(load, agents)), surprises: load.surprises }).toEqual({
    lost: [],
    doubled: [],
    untrue: [],
    different: [],
    surprises: [],
  });
  await expectAgreement(agents);
}

describe("the leader is replaced last", () => {
  let fleet: TestFleet;
  let agents: AgentProcess[];
  let load: Load;

  beforeAll(async () => {
    ({ fleet, agents, load } = await underWay());
  });

  afterAll(async () => {
    await fleet[Symbol.asyncDispose]();
    await load.stop();
  });

  test("nothing is lost, and what is new can be used as soon as the last one is replaced", async () => {
    const leader = await leaderOf(agents);
    for (const agent of [...others(agents, leader), leader]) {
      await expectNoGroups(agents, released.main);
      await replace(agent, MAIN);
      await load.untilMore(3, [agent]);
    }
    await untilGroup(agents);
    await expectAll(load, agents);
    expectNoTrouble(agents);
  });

  test("an old program on what a new one has written says that it must be upgraded, and loses nothing", async () => {
    const [withLog, withSnapshot] = agents as [AgentProcess, AgentProcess];
    await replace(withLog, released.main);
    await withLog.until("says that it must be upgraded", async () => {
      const { halted } = (await withLog.get("/muster/v1/status")).json.registry as { halted: string | null };
      return halted?.includes("upgrade this agent") ?? false;
    });
    await replace(withLog, MAIN);
    await untilSnapshot([withSnapshot]);
    await expect(replace(withSnapshot, released.main)).rejects.toThrow("upgrade this agent");
    await start(withSnapshot, MAIN);
    await untilGroup(agents);
    await expectAll(load, agents);
  });

  test("a host with an old program cannot join any more, and is told why", async () => {
    const late = await fleet.add();
    await late.start();
    expect((await late.join(agents)).status).toBe(200);
    const { error_details } = (await late.untilState("error")).json.bootstrap_status;
    expect(error_details.message).toMatch(
      /runs muster 0\.1\.0, the cluster needs 0\.4\.0 or newer; upgrade it/,
    );
  });
});

describe("the leader is replaced first, and much happens before the last one is", () => {
  let fleet: TestFleet;
  let load: Load;
  /** In the order in which they are replaced. */
  let [first, second, third] = [] as unknown as [AgentProcess, AgentProcess, AgentProcess];

  beforeAll(async () => {
    let agents: AgentProcess[];
    ({ fleet, agents, load } = await underWay());
    first = await leaderOf(agents);
    [second, third] = others(agents, first);
  });

  afterAll(async () => {
    await fleet[Symbol.asyncDispose]();
    await load.stop();
  });

  test("a new agent takes the snapshot of old ones, follows one of them, and takes writes", async () => {
    expect(await first.stop()).toBe(0);
    await untilForgotten([second, third]);
    await untilCaughtUp(first, MAIN);
    await load.untilMore(3, [first]);
  });

  test("a new agent leads old ones: all take writes, and hold the same, refusals included", async () => {
    await lead(first);
    for (const agent of [first, second, third]) await load.untilMore(3, [agent]);
    for (const agent of [first, second]) await expectRefusals(agent);
    await expectAgreement([first, second, third]);
  });

  test("an old agent takes the snapshot of new ones", async () => {
    await replace(second, MAIN);
    expect(await third.stop()).toBe(0);
    await untilForgotten([first, second]);
    await untilCaughtUp(third, released.main);
    await load.untilMore(3, [third]);
  });

  test("hosts join: a new one through an old sponsor, an old one through a new sponsor", async () => {
    const [fourth, fifth] = [await fleet.add(), await fleet.add()];
    await Promise.all([start(fourth, MAIN), start(fifth, released.main)]);
    expect((await fourth.join([third])).status).toBe(200);
    expect((await fifth.join([first])).status).toBe(200);
    await Promise.all([fourth, fifth].map((agent) => agent.untilState("completed")));
    for (const agent of fleet.agents) await untilWhole(agent, 5);
    for (const agent of [fourth, fifth]) {
      await load.writeOnce(agent, `through ${agent.name}`);
      expect(load.newest([agent]).name).toBe(`through ${agent.name}`);
    }
    await expectNoGroups(fleet.agents, released.main);
    await expectAgreement(fleet.agents);
  });

  test("an old agent in the place of a new one works as before", async () => {
    await replace(second, released.main);
    await load.untilMore(3, [second]);
    await expectAgreement(fleet.agents);
  });

  test("once the last old ones are replaced nothing is lost, and what is new can be used", async () => {
    for (const agent of fleet.agents.filter(({ main }) => main !== MAIN)) await replace(agent, MAIN);
    await untilGroup(fleet.agents);
    await expectAll(load, fleet.agents);
    expectNoTrouble(fleet.agents);
  });
});
