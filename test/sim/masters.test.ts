import { expect, test } from "vitest";

import type { Command } from "#shared/registry/commands.ts";
import { SET } from "#test/support/replica-set.ts";
import { MastersWorld, TICK_MS } from "./masters-world.ts";

// Goal: two databases of a replica set never accept writes at once, a switchover loses no acknowledged write, and one
// stable primary exists after faults are healed.
// Method: runs the real controller, decisions and reducers on deterministic models of hosts, databases and the network.
// SIM_SEEDS=n runs n seeds, and SIM_SEED=k replays one.

const one = process.env["SIM_SEED"];
const many = Number(process.env["SIM_SEEDS"] ?? 60);
const seeds = one === undefined ? Array.from({ length: many }, (_, i) => i + 1) : [Number(one)];
const counts = new Map<string, number>();

const FAULTS_MS = 120_000;
/** Long enough for a new leader to wait for unseen hosts and for several promotions to fail in turn. */
const HEALING_MS = 90_000;
const STEADY_MS = 10_000;

/** Performs a random operator action: changes the primary, adds or removes a node, or recreates the replica set. */
function operate(world: MastersWorld): void {
  const { prng } = world;
  const nodes = prng.shuffle(["a", "b", "c"]);
  const [master = "a"] = nodes;
  // Remove no node when restores are enabled, since it may be the only one with the restored data.
  const kept = world.hasBackups || prng.chance(0.8) ? nodes : nodes.slice(0, 2);
  const set: Command = {
    type: !world.hasBackups && prng.chance(0.2) ? "replicaset.create" : "replicaset.update",
    uuid: SET,
    nodes: kept.map((uuid) => ({ uuid, master: uuid === master })),
  };
  if (set.type === "replicaset.create") {
    if (!world.operate({ type: "replicaset.delete", uuid: SET })) return;
    world.operate({ type: "config.apply" });
    // Deleting the replica set forfeits any writes that the new primary lacks.
    world.lose();
  }
  world.operate(set);
  if (world.operate({ type: "config.apply" })) world.count("applied");
}

function disturb(world: MastersWorld): void {
  const { prng, hosts } = world;
  const host = prng.pick(hosts);
  prng.pick([
    () => world.cut(),
    () => world.heal(),
    () => world.hold(world.hostOf(world.master?.node) ?? host, prng.below(8000)),
    () => {
      host.stop();
      world.lose();
      world.later(prng.below(20_000), () => host.start());
    },
    () => {
      host.heldUntilMs = world.nowMs + prng.below(8000);
    },
    () => {
      host.database?.end();
      world.lose();
      world.later(prng.below(3000), () => {
        if (host.isUp && host.database !== null) host.database.isRunning = true;
      });
    },
  ])();
}

async function live(world: MastersWorld, seed: number): Promise<void> {
  // A third of the seeds have no failures, only operator actions, slow agents and replication lag.
  const isCalm = seed % 3 === 0;
  const until = async (endMs: number, each: () => void): Promise<void> => {
    while (world.nowMs < endMs && world.faults.length === 0) {
      each();
      await world.tick();
    }
    expect(world.faults, world.story.slice(-12).join("\n")).toEqual([]);
  };
  await until(FAULTS_MS, () => {
    const { prng } = world;
    if (prng.chance(TICK_MS / 12_000)) operate(world);
    if (world.hasBackups && prng.chance(TICK_MS / 5000)) world.backUp();
    if (world.hasBackups && prng.chance(TICK_MS / 15_000)) world.restore();
    if (!world.isLagging && prng.chance(TICK_MS / 20_000)) world.lag(prng.below(15_000));
    if (isCalm && prng.chance(TICK_MS / 10_000))
      prng.pick(world.hosts).heldUntilMs = world.nowMs + prng.below(1000);
    if (!isCalm && prng.chance(TICK_MS / 6000)) disturb(world);
  });
  world.heal();
  await until(FAULTS_MS + HEALING_MS, () => {});
  const healed = world.master;
  expect(healed?.node, world.story.slice(-12).join("\n")).toEqual(expect.any(String));
  await until(world.nowMs + STEADY_MS, () => {});
  expect(world.master, "the master stays").toEqual(healed);
  const writes = world.acknowledged.get(healed?.node ?? "") ?? 0;
  await until(world.nowMs + STEADY_MS, () => {});
  expect(world.acknowledged.get(healed?.node ?? "")).toBeGreaterThan(writes);
  for (const [what, times] of world.counts) counts.set(what, (counts.get(what) ?? 0) + times);
}

test.each(seeds)("a replica set has at most one primary at a time (SIM_SEED=%i)", (seed) =>
  live(new MastersWorld(seed), seed),
);

test.each(seeds.filter((seed) => seeds.length === 1 || seed % 2 === 1))(
  "no database is promoted with data from before a restore (SIM_SEED=%i)",
  (seed) => live(new MastersWorld(seed, 3), seed),
);

test.skipIf(one !== undefined || many < 60)(
  "the seeds cover promotions, switchovers, lease expiry and restores",
  () => {
    const reached = ["promoted", "switched", "after a lease", "elected", "applied", "master.released"];
    expect(counts.get("master.restore") ?? 0).toBeGreaterThan(many);
    expect(reached.filter((what) => (counts.get(what) ?? 0) < many)).toEqual([]);
  },
);
