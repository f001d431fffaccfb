import { expect, test } from "vitest";

import { SET } from "#test/support/fleet/replica-set-builder.ts";
import type { Agent } from "./agent.ts";
import { FAULTS } from "./faults.ts";
import type { Machine } from "./models/machine.ts";
import { FailoverSimulation } from "./simulation.ts";

// Goal: an overloaded leader still replaces a lost primary, and its own stall does not cost a healthy one its role.
// Method: as in failover.test.ts. Times are virtual.

const SEEDS = [1, 2, 3, 4];

async function overloaded(seed: number): Promise<FailoverSimulation> {
  const sim = new FailoverSimulation(seed, { size: [3, 3] });
  await sim.start();
  for (const machine of sim.world.machines) machine.health = { score: 8, loopDelayMs: 3000 };
  return sim;
}

test.each(SEEDS)(
  "an overloaded leader replaces a primary whose lease has expired (seed %i)",
  async (seed) => {
    using sim = await overloaded(seed);
    FAULTS["power cut"](sim, sim.primary as Machine);
    expect(await sim.unavailableMs(20_000)).toBeLessThan(6000);
    expect(sim.oracle.violations).toEqual([]);
  },
);

test.each(SEEDS)("a leader that stalls for longer than a lease keeps the primary (seed %i)", async (seed) => {
  using sim = await overloaded(seed);
  const { cluster } = sim;
  while (cluster.leader?.machine === sim.primary) cluster.elect();
  await sim.unavailableMs(1000);
  const leader = cluster.leader as Agent;
  const termOf = () => cluster.committed.masters.get(SET)?.term;
  const term = termOf();
  // The others do not elect a new leader meanwhile.
  cluster.elect = () => {};
  leader.life.freeze();
  await sim.unavailableMs(4000);
  leader.life.thaw();
  await sim.unavailableMs(5000);
  expect(termOf(), sim.world.trace.join("\n")).toBe(term);
});
