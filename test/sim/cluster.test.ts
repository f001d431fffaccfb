import { createHash } from "node:crypto";

import { expect, test } from "vitest";

import { ClusterWorld } from "./cluster-world.ts";

// Goal: whatever happens to hosts, disks, clocks and the network, a cluster loses nothing that it acknowledged, and once they
// behave it comes back by itself.
// Method: the agent's own parts, wired as in the agent, over simulated ports; the seed decides everything, so a failure
// replays: SIM_SEED=k runs only that one, SIM_SEEDS=n so many. SIM_TRACE=1 prints what happened.
//
// The oracles of the simulations hold, among other things: one leader and one vote in a term, restarts included; what is committed is on
// the disks of a majority, and nothing acknowledged is lost or done twice; a linearizable read misses nothing, and a copy never goes back;
// no message leaves before what it promises is on disk; no entry of one incarnation is applied in another; once the faults end, all elect,
// write and agree. The last test of each file demands that the faults it is about have really happened.

const one = process.env["SIM_SEED"];
const many = Number(process.env["SIM_SEEDS"] ?? 300);
const seeds = one === undefined ? Array.from({ length: many }, (_, i) => i + 1) : [Number(one)];
const counts = new Map<string, number>();
const print = (line: string): void => void process.stderr.write(`${line}\n`);

async function run(seed: number, trace?: (line: string) => void): Promise<void> {
  using world = new ClusterWorld(seed, { counts, ...(trace === undefined ? {} : { trace }) });
  await world.run();
}

test.each(seeds)("nothing is lost and all comes back (SIM_SEED=%i)", async (seed) => {
  await run(seed, process.env["SIM_TRACE"] === undefined ? undefined : print);
});

test.each([1, 2, 3])("the same seed gives the same run, to the last message (seed %i)", async (seed) => {
  const hashes: string[] = [];
  for (let i = 0; i < 2; i += 1) {
    const hash = createHash("sha256");
    await run(seed, (line) => void hash.update(line));
    hashes.push(hash.digest("hex"));
  }
  expect(hashes[1]).toBe(hashes[0]);
});

// Seeds that failed once, each because of a mistake in the agent, which a unit test holds, too. They may have other histories by now, for every
// change of the agent or of this world changes what a seed does.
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
])("a seed that failed once (SIM_SEED=%i): %s", async (seed) => {
  await run(seed);
});

test.skipIf(seeds.length < 300)(
  "what is to be survived has really happened (skipped with fewer than 300 seeds)",
  () => {
    const often: Readonly<Record<string, number>> = {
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
      upgrades: 300,
      "put back to the old program": 20,
      "writes: upgrade_required": 100,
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
    const seldom = Object.entries(often).filter(([what, times]) => (counts.get(what) ?? 0) < times);
    expect(seldom.map(([what, times]) => `${what}: ${counts.get(what) ?? 0}, not ${times}`)).toEqual([]);
  },
);
