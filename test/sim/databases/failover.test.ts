import { expect, test } from "vitest";

import type { Command } from "#shared/registry/command-catalog.ts";
import { SET } from "#test/support/fleet/replica-set-builder.ts";
import { oncePerSeed, selectSeeds } from "#test/sim/seeds.ts";
import { FailoverSimulation, TICK_MS } from "./simulation.ts";

// Goal: two databases of a replica set never accept writes at once, a switchover loses no acknowledged write, and one
// stable primary exists after faults are healed.
// Method: runs the real controller, decisions and reducers on deterministic models of hosts, databases and the network.
// SIM_SEEDS=n runs n seeds, and SIM_SEED=k replays one.

const seeds = selectSeeds(60);
const counts = new Map<string, number>();

const FAULTS_MS = 120_000;
/** Long enough for a new leader to wait for unseen hosts and for several promotions to fail in turn. */
const HEALING_MS = 90_000;
const STEADY_MS = 10_000;

/** Performs a random operator action: changes the primary, adds or removes a node, or recreates the replica set. */
function operate(sim: FailoverSimulation): void {
  const { prng } = sim;
  const nodes = prng.shuffle(["a", "b", "c"]);
  const [primary = "a"] = nodes;
  // Remove no node when restores are enabled, since it may be the only one with the restored data.
  const kept = sim.hasBackups || prng.chance(0.8) ? nodes : nodes.slice(0, 2);
  const set: Command = {
    type: !sim.hasBackups && prng.chance(0.2) ? "replicaset.create" : "replicaset.update",
    uuid: SET,
    nodes: kept.map((uuid) => ({ uuid, master: uuid === primary })),
  };
  if (set.type === "replicaset.create") {
    if (!sim.operate({ type: "replicaset.delete", uuid: SET })) return;
    sim.operate({ type: "config.apply" });
    // Deleting the replica set forfeits any writes that the new primary lacks.
    sim.allowWriteLoss();
  }
  sim.operate(set);
  if (sim.operate({ type: "config.apply" })) sim.count("applied");
}

function injectFault(sim: FailoverSimulation): void {
  const { prng, hosts } = sim;
  const host = prng.pick(hosts);
  prng.pick([
    () => sim.cut(),
    () => sim.heal(),
    () => sim.freezeAgent(sim.hostOf(sim.master?.node) ?? host, prng.below(8000)),
    () => {
      host.stop();
      sim.allowWriteLoss();
      sim.later(prng.below(20_000), () => host.start());
    },
    () => {
      host.frozenUntilMs = sim.nowMs + prng.below(8000);
    },
    () => {
      host.database?.end();
      sim.allowWriteLoss();
      sim.later(prng.below(3000), () => {
        if (host.isUp && host.database !== null) host.database.isRunning = true;
      });
    },
  ])();
}

async function runSimulation(sim: FailoverSimulation, seed: number): Promise<void> {
  // A third of the seeds have no failures, only operator actions, slow agents and replication lag.
  const isCalm = seed % 3 === 0;
  const until = async (endMs: number, each: () => void): Promise<void> => {
    while (sim.nowMs < endMs && sim.violations.length === 0) {
      each();
      await sim.tick();
    }
    expect(sim.violations, sim.trace.slice(-12).join("\n")).toEqual([]);
  };
  await until(FAULTS_MS, () => {
    const { prng } = sim;
    if (prng.chance(TICK_MS / 12_000)) operate(sim);
    if (sim.hasBackups && prng.chance(TICK_MS / 5000)) sim.backUp();
    if (sim.hasBackups && prng.chance(TICK_MS / 15_000)) sim.restore();
    if (!sim.isLagging && prng.chance(TICK_MS / 20_000)) sim.lag(prng.below(15_000));
    if (isCalm && prng.chance(TICK_MS / 10_000))
      prng.pick(sim.hosts).frozenUntilMs = sim.nowMs + prng.below(1000);
    if (!isCalm && prng.chance(TICK_MS / 6000)) injectFault(sim);
  });
  sim.heal();
  await until(FAULTS_MS + HEALING_MS, () => {});
  const healed = sim.master;
  expect(healed?.node, sim.trace.slice(-12).join("\n")).toEqual(expect.any(String));
  await until(sim.nowMs + STEADY_MS, () => {});
  expect(sim.master, "the master stays").toEqual(healed);
  const writes = sim.acknowledged.get(healed?.node ?? "") ?? 0;
  await until(sim.nowMs + STEADY_MS, () => {});
  expect(sim.acknowledged.get(healed?.node ?? "")).toBeGreaterThan(writes);
  for (const [what, times] of sim.counts) counts.set(what, (counts.get(what) ?? 0) + times);
}

const simulate = oncePerSeed((seed) => runSimulation(new FailoverSimulation(seed), seed));
const simulateRestores = oncePerSeed((seed) => runSimulation(new FailoverSimulation(seed, 3), seed));
const restoreSeeds = seeds.filter((seed) => seeds.length === 1 || seed % 2 === 1);

test.each(seeds)("a replica set has at most one primary at a time (SIM_SEED=%i)", (seed) => simulate(seed));

test.each(restoreSeeds)("no database is promoted with data from before a restore (SIM_SEED=%i)", (seed) =>
  simulateRestores(seed),
);

test.skipIf(seeds.length < 30)(
  "the seeds cover promotions, switchovers, lease expiry and restores",
  async () => {
    for (const seed of seeds) await simulate(seed);
    for (const seed of restoreSeeds) await simulateRestores(seed);
    const reached = ["promoted", "switched", "after a lease", "elected", "applied", "master.released"];
    expect(counts.get("master.restore") ?? 0).toBeGreaterThan(seeds.length);
    expect(reached.filter((what) => (counts.get(what) ?? 0) < seeds.length)).toEqual([]);
  },
);
