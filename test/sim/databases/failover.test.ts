import { expect, test } from "vitest";

import { selectSeeds } from "#test/sim/seeds.ts";
import { CONTROL_PLANE_SEEDS_FROM, FailoverSimulation, POSTGRES_SEEDS_FROM } from "./simulation.ts";

// Goal: under any mix of faults a replica set keeps the promises in oracle.ts, resumes writes and converges.
// Method: the agent's real database code, drivers and election run in virtual time, over the engines in models/.
// SIM_SEEDS=n runs n seeds, and SIM_SEED=k replays one. search.ts runs many, and prints a whole trace.

const TRACE_LINES = 40;
/** Seeds of rare situations. They hold only as long as the simulation draws the same random numbers. */
const RARE_SEEDS = [
  6, // A replica must not sync from a newer Redis.
  16, // A Redis that kept running competes with later writes on another's disk.
  38, // An agent polls a Redis that is loading its data.
  40, // A Redis that has forgotten its position competes with one that has the writes.
  48, // After an outage, a replica has stored more than the former primary.
  203, // A restarted Tarantool cannot accept writes, and must not be elected.
  210, // The checkpoints of a safe Redis are only lower bounds.
  1235, // A lone Tarantool crashes with an unconfirmed write, before its new replicas have any data.
  2531, // A primary is lost just after its write quorum has risen, with writes that only it has.
  3400, // A primary returns empty, and only a replica that was never recorded as in sync has data.
  4439, // A Tarantool primary restarts while both of its replicas are empty for a resync.
  8087, // An outage follows the first sync of new Tarantools, before their agents have recorded it.
  10_088, // A Redis primary has replicated a write that its full disk refused.
  11_928, // Replicas that have lost their positions must wait for the former primary to load.
  16_577, // A restarted Tarantool has replicated since, while another with more data is still loading.
  1_022_160, // A diverged Redis still has its data at the next election, because it waits for its turn to resync.
  1_037_980, // A stalled watchdog and guard are killed after the lease has ended.
  3_012_404, // The sound replicas of a fast PostgreSQL have diverged from the damaged one.
  3_019_053, // The replica with the most data cannot report, because its guard has stalled.
  3_002_889, // A fast PostgreSQL catches up from a damaged one.
  2_008_905, // An agent with an outdated registry starts beside a PostgreSQL whose lease has lapsed.
];

const POSTGRES_SEEDS =
  process.env["SIM_SEED"] === undefined
    ? selectSeeds(500).flatMap((n) =>
        [0, CONTROL_PLANE_SEEDS_FROM].map((from) => POSTGRES_SEEDS_FROM + from + n),
      )
    : [];

async function simulate(seed: number) {
  using sim = new FailoverSimulation(seed);
  return { violations: await sim.run(), trace: sim.world.trace };
}

test.each([...new Set([...selectSeeds(1000), ...POSTGRES_SEEDS, ...RARE_SEEDS])])(
  "a replica set survives faults (SIM_SEED=%i)",
  async (seed) => {
    const { violations, trace } = await simulate(seed);
    expect(violations, trace.slice(-TRACE_LINES).join("\n")).toEqual([]);
  },
);

test.each([1, 2, 3, 4, POSTGRES_SEEDS_FROM + 2])("seed %i gives the same trace every time", async (seed) => {
  expect(await simulate(seed)).toEqual(await simulate(seed));
});
