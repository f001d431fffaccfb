import { createHash } from "node:crypto";

import { expect, test } from "vitest";

import { oncePerSeed, selectSeeds } from "#test/sim/seeds.ts";
import { ClusterSimulation } from "./simulation.ts";

// Goal: a cluster loses no acknowledged write under host, disk, clock and network faults, and recovers on its own.
// Method: real agent components run on simulated ports, deterministically for each seed. SIM_SEED=k replays one seed,
// SIM_SEEDS=n runs n seeds, and SIM_TRACE=1 prints a trace.
//
// The simulations' invariants include:
// - Each term has one leader and one vote per voter, across restarts.
// - Committed entries are on a majority of disks, and no acknowledged write is lost or applied twice.
// - Linearizable reads are never stale, and local state never goes backwards.
// - No message is sent before the state that it depends on is durable.
// - No entry from one incarnation is applied in another.
// - Once faults end, the agents elect a leader, accept writes and converge.
//
// The last test in each file asserts that its faults actually occurred.

const seeds = selectSeeds(300);
const counts = new Map<string, number>();
const print = (line: string): void => void process.stderr.write(`${line}\n`);

async function run(
  seed: number,
  options?: ConstructorParameters<typeof ClusterSimulation>[1],
): Promise<void> {
  using sim = new ClusterSimulation(seed, options);
  await sim.run();
}

const simulate = oncePerSeed(async (seed) => {
  await run(seed, process.env["SIM_TRACE"] === undefined ? { counts } : { counts, trace: print });
});

test.each(seeds)("the cluster recovers without losing acknowledged writes (SIM_SEED=%i)", (seed) =>
  simulate(seed),
);

test.each([1, 2, 3])("the same seed produces an identical trace (seed %i)", async (seed) => {
  const hashes: string[] = [];
  for (let i = 0; i < 2; i += 1) {
    const hash = createHash("sha256");
    await run(seed, { trace: (line) => void hash.update(line) });
    hashes.push(hash.digest("hex"));
  }
  expect(hashes[1]).toBe(hashes[0]);
});

// Seeds that exposed agent bugs, each also covered by a unit test. They may no longer reproduce the scenario, since any
// change to the agent or the simulation alters a seed's run.
test.each([
  [23, "an uncommitted tail meets the end of what the leader has compacted"],
  [35, "a fenced agent shows what it holds until it has left"],
  [102, "a leader's clock is set ahead by an hour: keys of idempotency live on"],
  [107, "a leader's clock is set ahead by an hour: keys of idempotency live on"],
  [127, "two learners that pull from each other keep no dead leader alive"],
  [136, "two of three voters are removed within a second"],
  [156, "one failed write of a bootstrap's outcome"],
  [235, "a fenced agent shows what it holds until it has left"],
  [254, "a fenced agent shows what it holds until it has left"],
  [272, "two learners that pull from each other keep no dead leader alive"],
  [579, "a clock is set ahead and back during a join"],
  [715, "a clock is set ahead and back during a join"],
  [761, "a clock is set ahead and back during a join"],
])("regression (SIM_SEED=%i): %s", async (seed) => {
  await run(seed);
});

test.skipIf(seeds.length < 270)(
  "the seeds cover every fault and outcome (skipped with fewer than 270 seeds)",
  async () => {
    for (const seed of seeds) await simulate(seed);
    const minimumCounts: Readonly<Record<string, number>> = {
      "dies at disk": 20,
      "dies at network": 5,
      "dies at join": 20,
      crashes: 50,
      partitions: 50,
      flaps: 20,
      closings: 100,
      freezes: 20,
      stalls: 20,
      "full disks": 5,
      "clock jumps": 20,
      stops: 30,
      halted: 5,
      leaders: 200,
      "voter changes": 100,
      "voters replaced": 3,
      "snapshots installed": 50,
      "feeds taken": 500,
      "joins begun": 200,
      "join or create broken off: connect_error": 50,
      "join or create broken off: internal_error": 50,
      "join or create broken off: time_not_sync": 5,
      "hosts abandoned": 10,
      "hosts replaced": 5,
      "removals done": 5,
      disasters: 30,
      "recoveries begun": 50,
      "recoveries done": 30,
      "recoveries that lost acknowledged writes": 5,
      stragglers: 5,
      "hosts left behind or removed": 5,
      "places asked for": 100,
      "failed hosts taken out": 20,
      "join or create broken off: repair_required": 100,
      "done: group.create": 100,
      "done: zone.create": 500,
      "done: zone.delete": 100,
      "done: node.register": 100,
      "done: replicaset.create": 20,
      "done: config.apply": 50,
      "refused: zone_in_use": 20,
      "refused: zone_exists": 20,
      "writes: quorum_lost": 100,
      "writes: outcome_unknown": 100,
      "linearizable reads": 500,
      "reads from an index on": 500,
    };
    const seldom = Object.entries(minimumCounts).filter(([what, times]) => (counts.get(what) ?? 0) < times);
    expect(seldom.map(([what, times]) => `${what}: ${counts.get(what) ?? 0}, not ${times}`)).toEqual([]);
  },
);
