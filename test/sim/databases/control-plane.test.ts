import { expect, test } from "vitest";

import { ENGINE_RESTART_GRACE_MS } from "#shared/lib/limits.ts";
import { selectSeeds } from "#test/sim/seeds.ts";
import { SET } from "#test/support/fleet/replica-set-builder.ts";
import { FAULTS, killProcesses, PROCESSES, STALLABLE, stallProcesses } from "./faults.ts";
import type { Machine } from "./models/machine.ts";
import { CONTROL_PLANE_SEEDS_FROM, FailoverSimulation, POSTGRES_SEEDS_FROM } from "./simulation.ts";

// Goal: a primary keeps accepting writes without agents, with no second writer and no slower failover.
// Method: as in failover.test.ts. Times are virtual.

const TRACE_LINES = 40;
const OUTAGE_MS = 30_000;
/** Redis and Tarantool, each fast and safe, in sets of several sizes. */
const SEEDS = Array.from({ length: 8 }, (_, n) => n + 1);

function killAgents(sim: FailoverSimulation, machines: readonly Machine[]): void {
  for (const machine of machines) sim.killAgent(machine);
}

const OUTAGES: Record<string, (sim: FailoverSimulation) => void> = {
  "all agents are down": (sim) => killAgents(sim, sim.world.machines),
  "all agents hang": ({ cluster }) => cluster.agents.forEach(({ life }) => life.freeze()),
  "only the primary's agent is left": (sim) =>
    killAgents(
      sim,
      sim.world.machines.filter((one) => one !== sim.primary),
    ),
  "only a replica's agent is left": (sim) => {
    const spared = sim.members.find((one) => one !== sim.primary);
    killAgents(
      sim,
      sim.world.machines.filter((one) => one !== spared),
    );
  },
};

test.each(Object.entries(OUTAGES))("no write is refused while %s", async (_name, inject) => {
  for (const seed of SEEDS) {
    using sim = new FailoverSimulation(seed);
    await sim.start();
    inject(sim);
    expect(await sim.unavailableMs(OUTAGE_MS), `seed ${seed}`).toBe(0);
    expect(sim.oracle.violations).toEqual([]);
  }
});

test.each([1, 2, 3, 4])(
  "without agents, writes stop in a partition and resume after it (seed %i)",
  async (seed) => {
    using sim = new FailoverSimulation(seed, { size: [3, 3] });
    await sim.start();
    killAgents(sim, sim.world.machines);
    await sim.unavailableMs(5000);
    const side = new Set(sim.members.filter((one) => one !== sim.primary).slice(0, 1));
    sim.world.partitions.add(side);
    await sim.unavailableMs(2500);
    expect(sim.oracle.observe()).toBeUndefined();
    sim.world.partitions.delete(side);
    await sim.unavailableMs(1000);
    expect(await sim.unavailableMs(OUTAGE_MS)).toBe(0);
  },
);

test.each([1, 2])(
  "a single replica accepts writes without its agent or a network (seed %i)",
  async (seed) => {
    using sim = new FailoverSimulation(seed, { size: [3, 1] });
    await sim.start();
    const { primary } = sim;
    killAgents(sim, sim.members);
    sim.world.partitions.add(new Set(sim.members));
    expect(await sim.unavailableMs(OUTAGE_MS)).toBe(0);
    expect(sim.primary, "proxies still route to it").toBe(primary);
  },
);

test.each([1, 2])("a replica that has left the set need not grant the lease (seed %i)", async (seed) => {
  using sim = new FailoverSimulation(seed, { size: [5, 5] });
  await sim.start();
  const lost = sim.members.find((one) => one !== sim.primary) as Machine;
  FAULTS["power cut"](sim, lost);
  await sim.unavailableMs(5000);
  const nodes = sim.members.flatMap((one) =>
    one === lost ? [] : { uuid: one.name, master: one === sim.primary },
  );
  expect(sim.cluster.operate({ type: "replicaset.update", uuid: SET, nodes })).toBe(true);
  sim.cluster.operate({ type: "config.apply" });
  await sim.unavailableMs(5000);
  killAgents(sim, sim.world.machines);
  expect(await sim.unavailableMs(OUTAGE_MS)).toBe(0);
});

function combinationsOf<T>(names: readonly T[]): [T[]][] {
  return Array.from({ length: 2 ** names.length - 1 }, (_, n) => [
    names.filter((_name, bit) => ((n + 1) >> bit) % 2 === 1),
  ]);
}

test.each(combinationsOf(STALLABLE))(
  "a safe database loses no write while its primary's %j stall",
  async (names) => {
    for (const seed of [2, 3, POSTGRES_SEEDS_FROM + 2]) {
      using sim = new FailoverSimulation(seed, { size: [3, 3] });
      await sim.start();
      const resume = stallProcesses(sim, sim.primary as Machine, names);
      await sim.unavailableMs(8000);
      resume();
      await sim.unavailableMs(5000);
      expect([sim.oracle.violations, await sim.acknowledgesWithin(5000)], `seed ${seed}`).toEqual([[], true]);
    }
  },
);

test.each(combinationsOf(PROCESSES))(
  "an idle primary that is cut off stops accepting writes although %j are killed",
  async (names) => {
    for (const seed of SEEDS) {
      using sim = new FailoverSimulation(seed, { size: [3, 3] });
      await sim.start();
      sim.idle();
      const former = sim.primary as Machine;
      killProcesses(sim, former, names);
      sim.world.partitions.add(new Set([former]));
      await sim.unavailableMs(10_000);
      expect(sim.oracle.violations, `seed ${seed}`).toEqual([]);
      expect(sim.oracle.observe() ?? former, `seed ${seed}`).not.toBe(former);
    }
  },
);

test.each([1, 2, 3, 4])(
  "without agents, writes resume once systemd restarts a watchdog (seed %i)",
  async (seed) => {
    using sim = new FailoverSimulation(seed, { size: [3, 3] });
    sim.world.hasSystemd = true;
    await sim.start();
    killAgents(sim, sim.world.machines);
    for (const machine of sim.members) {
      await sim.unavailableMs(5000);
      killProcesses(sim, machine, PROCESSES);
      expect(await sim.unavailableMs(10_000)).toBeLessThan(1000);
    }
    expect(sim.oracle.violations).toEqual([]);
  },
);

test("a single Redis replica accepts writes although all other processes are killed", async () => {
  using sim = new FailoverSimulation(8, { size: [3, 1] });
  await sim.start();
  killProcesses(sim, sim.primary as Machine, PROCESSES);
  expect(await sim.unavailableMs(OUTAGE_MS)).toBe(0);
});

/** Each lets a quorum replace a primary whose watchdog keeps asking for a lease. */
const TAKEOVERS: Record<string, (sim: FailoverSimulation, replica: Machine) => Promise<unknown>> = {
  async "a replica's agent returns first"(sim, replica) {
    sim.startAgent(replica);
  },
  async "the replica's watchdog restarts too"(sim, replica) {
    replica.killWatchdog();
    sim.startAgent(replica);
  },
  async "grants arrive late"(sim, replica) {
    sim.world.datagramDelayChance = 1;
    await sim.unavailableMs(5000);
    sim.startAgent(replica);
  },
  async "the agents fail again after the failover"(sim, replica) {
    sim.startAgent(replica);
    await sim.unavailableMs(10_000);
    killAgents(sim, sim.world.machines);
  },
};

test.each(Object.entries(TAKEOVERS))("there is never a second writer if %s", async (_name, takeOver) => {
  // A safe set of two replicas does not fail over.
  for (const seed of SEEDS.filter((one) => one % 4 < 2)) {
    using sim = new FailoverSimulation(seed, { size: [5, 2] });
    await sim.start();
    const replica = sim.members.find((one) => one !== sim.primary) as Machine;
    killAgents(sim, sim.members);
    expect(await sim.unavailableMs(10_000)).toBe(0);
    await takeOver(sim, replica);
    await sim.unavailableMs(OUTAGE_MS);
    expect(sim.oracle.violations, `seed ${seed}`).toEqual([]);
    expect(sim.oracle.observe(), `seed ${seed}`).toBe(replica);
  }
});

// A Tarantool can be promoted without a watchdog.
test("a watchdog that missed a failover grants the former primary no lease after its restart", async () => {
  using sim = new FailoverSimulation(1, { size: [5, 2] });
  await sim.start();
  const replica = sim.members.find((one) => one !== sim.primary) as Machine;
  killAgents(sim, sim.members);
  await sim.unavailableMs(5000);
  replica.agentRestartsWatchdog = false;
  replica.killWatchdog();
  sim.startAgent(replica);
  await sim.unavailableMs(10_000);
  expect(sim.oracle.observe()).toBe(replica);
  sim.killAgent(replica);
  sim.world.hasSystemd = true;
  killProcesses(sim, replica, ["watchdog"]);
  await sim.unavailableMs(5000);
  expect(sim.oracle.violations).toEqual([]);
});

test.each(
  selectSeeds(400).map((seed) => seed + (seed < CONTROL_PLANE_SEEDS_FROM ? CONTROL_PLANE_SEEDS_FROM : 0)),
)("a replica set survives faults during failures of its agents (SIM_SEED=%i)", async (seed) => {
  using sim = new FailoverSimulation(seed);
  expect(await sim.run(), sim.world.trace.slice(-TRACE_LINES).join("\n")).toEqual([]);
});

/** Stops the primary's agent as for an upgrade, and does not start it again. */
async function beginRestart(seed: number) {
  const sim = new FailoverSimulation(seed, { size: [3, 3] });
  await sim.start();
  const primary = sim.primary as Machine;
  const agent = sim.cluster.agents.get(primary);
  const database = agent?.database;
  if (!agent || !database) throw new Error("the primary has no agent");
  [agent.willRestart, agent.database] = [true, null];
  void database[Symbol.asyncDispose]().finally(() => sim.killAgent(primary));
  return { sim, primary, [Symbol.dispose]: () => sim[Symbol.dispose]() };
}

test.each([1, 2, 3, 4])("no write is refused while an agent restarts slowly (seed %i)", async (seed) => {
  using restart = await beginRestart(seed);
  const { sim, primary } = restart;
  const { term } = sim.cluster.committed.masters.get(SET) ?? {};
  const awayMs = await sim.unavailableMs(OUTAGE_MS);
  sim.startAgent(primary);
  expect([awayMs, await sim.unavailableMs(OUTAGE_MS)], sim.world.trace.join("\n")).toEqual([0, 0]);
  expect([sim.cluster.committed.masters.get(SET)?.term, sim.oracle.violations]).toEqual([term, []]);
});

test.each([
  ["never returns", 65_000, () => {}],
  ["loses its database", 6000, (primary: Machine) => primary.killEngine()],
])("a primary is replaced if its restarting agent %s", async (_name, withinMs, inject) => {
  for (const seed of [1, 2, 3, 4]) {
    using restart = await beginRestart(seed);
    const { sim, primary } = restart;
    await sim.unavailableMs(15_000);
    inject(primary);
    await sim.unavailableMs(withinMs);
    expect(sim.oracle.observe()?.name ?? primary.name, sim.world.trace.join("\n")).not.toBe(primary.name);
    expect(sim.oracle.violations).toEqual([]);
  }
});

test.each([1, 2, 3, 4])(
  "a long lease for a slow host does not outlast its killed agent (seed %i)",
  async (seed) => {
    using sim = new FailoverSimulation(seed, { size: [3, 3] });
    await sim.start();
    const primary = sim.primary as Machine;
    const { term = 0 } = sim.cluster.committed.masters.get(SET) ?? {};
    const command = {
      type: "master.serve",
      replicaset: SET,
      term,
      lease_ms: ENGINE_RESTART_GRACE_MS,
    } as const;
    expect(sim.cluster.operate(command)).toBe(true);
    sim.killAgent(primary);
    await sim.unavailableMs(15_000);
    expect(sim.oracle.observe()?.name ?? primary.name, sim.world.trace.join("\n")).not.toBe(primary.name);
    expect(sim.oracle.violations).toEqual([]);
  },
);
