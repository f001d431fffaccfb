import { expect, test } from "vitest";

import { selectSeeds } from "#test/sim/seeds.ts";
import { FailoverSimulation } from "./simulation.ts";

// Goal: under any mix of faults a replica set keeps the promises in oracle.ts, resumes writes and converges.
// Method: the agent's real database code, drivers and election run in virtual time, over the engines in models/.
// SIM_SEEDS=n runs n seeds, and SIM_SEED=k replays one. search.ts runs many, and prints a whole trace.

const TRACE_LINES = 40;
/** Seeds of rare situations. They hold only as long as the simulation draws the same random numbers. */
const RARE_SEEDS = [
  15, // A restarted Tarantool cannot accept writes, and must not be elected.
  52, // A Redis that has forgotten its position competes with one that has the writes.
  714, // The checkpoints of a safe Redis are only lower bounds.
  8332, // A replica with a hung agent gets a new term's writes through the former primary, until an outage.
  20_042, // An agent restarts after it could not save its new term on a full disk.
  28_486, // An outage leaves both replicas empty, in the middle of their full syncs.
  34_601, // A former primary returns briefly and replicates a write after the reports.
  49_225, // A replica resumes replication after a full disk, between its report and the grant.
  60_324, // An outage follows a full sync, before the replica has recorded its term.
  65_737, // A switchover's target dies before its first lease, while the leader has reports from before the switch.
  67_817, // A lagging replica is promoted while the deposed primary before last still counts as in sync.
  71_854, // A disk is briefly full while a restored safe Redis writes its first append-only file.
  77_136, // A status query is lost in a partition, and the lease ends long before the release.
  82_068, // A restarted Redis primary has a write that its replica lacks.
  97_756, // A restarted Redis fails its promotion on a full disk, and cannot vouch for its position.
];

async function simulate(seed: number) {
  using sim = new FailoverSimulation(seed);
  return { violations: await sim.run(), trace: sim.world.trace };
}

test.each([...new Set([...selectSeeds(1000), ...RARE_SEEDS])])(
  "a replica set survives faults (SIM_SEED=%i)",
  async (seed) => {
    const { violations, trace } = await simulate(seed);
    expect(violations, trace.slice(-TRACE_LINES).join("\n")).toEqual([]);
  },
);

test.each([1, 2, 3, 4])("seed %i gives the same trace every time", async (seed) => {
  expect(await simulate(seed)).toEqual(await simulate(seed));
});
