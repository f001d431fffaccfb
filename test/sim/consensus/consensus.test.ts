import { expect, test } from "vitest";

import { oncePerSeed, selectSeeds } from "#test/sim/seeds.ts";
import { ConsensusSimulation } from "./simulation.ts";

// Goal: under message loss, delay, reordering, partial writes and restarts, the Raft core keeps the properties in
// figure 3.2 of the dissertation, loses no acknowledged write, serves no stale read, and recovers once healed.
// Method: the real core runs in a deterministic simulation. SIM_SEEDS=n runs n seeds, and SIM_SEED=k replays one.

const seeds = selectSeeds(500, 100);
const counts = new Map<string, number>();

const simulate = oncePerSeed((seed) => {
  try {
    new ConsensusSimulation(seed, counts).run();
  } catch (error) {
    throw new Error(`seed ${seed} failed; replay it with SIM_SEED=${seed}`, { cause: error });
  }
});

test.each(seeds)("Raft stays safe under faults and recovers (SIM_SEED=%i)", (seed) => simulate(seed));

test.skipIf(seeds.length < 100)(
  "the seeds cover every event type (skipped with fewer than 100 seeds)",
  async () => {
    for (const seed of seeds) await simulate(seed);
    const rare = [
      "leaders",
      "crashes",
      "partitions",
      "configuration changes",
      "leader in a joint configuration",
      "transfers",
      "snapshots taken",
      "snapshots installed",
      "feeds taken",
      "writes acknowledged",
      "reads answered",
    ];
    for (const what of rare) expect(counts.get(what) ?? 0, what).toBeGreaterThan(seeds.length / 5);
  },
);
