import { expect, test } from "vitest";

import { oncePerSeed, selectSeeds } from "#test/sim/seeds.ts";
import { InstancesSimulation, TICK_MS } from "./simulation.ts";

// Goal: an instance never runs on two hosts at once, and runs on its assigned host after faults are healed.
// Method: runs the real controller, reconcilers, leases, decisions and reducers on deterministic models of hosts,
// fencing and the network. SIM_SEEDS=n runs n seeds, and SIM_SEED=k replays one.

const seeds = selectSeeds(30);
const counts = new Map<string, number>();

const FAULTS_MS = 300_000;
const HEALING_MS = 90_000;
const UUID = "i-1";

function operate(sim: InstancesSimulation): void {
  const { prng } = sim;
  const { peer } = prng.pick(sim.hosts);
  const grace = { grace_s: prng.below(40) };
  prng.pick([
    () => sim.operate({ type: "instance.release", uuid: UUID, next: prng.chance(0.8) ? peer : null }),
    () => sim.operate({ type: "instance.release", uuid: UUID, next: peer }),
    () => sim.operate({ type: "instance.restart", uuid: UUID, ...grace }),
    () => {
      sim.operate({ type: "instance.stop", uuid: UUID, ...grace });
      sim.later(prng.below(5000), () => sim.operate({ type: "instance.start", uuid: UUID }));
    },
  ])();
}

function injectFault(sim: InstancesSimulation): void {
  const { prng, hosts } = sim;
  const host = prng.chance(0.6)
    ? (hosts.find(({ peer }) => peer === sim.instance.host) ?? prng.pick(hosts))
    : prng.pick(hosts);
  prng.pick([
    () => sim.cut(),
    () => sim.heal(),
    () => host.restart(),
    () => {
      host.frozenUntilMs = sim.nowMs + prng.below(60_000);
    },
    () => {
      host.stop();
      sim.later(prng.below(60_000), () => host.start());
    },
  ])();
}

const simulate = oncePerSeed(async (seed) => {
  using sim = new InstancesSimulation(seed);
  const until = async (endMs: number, each: () => void = () => undefined): Promise<void> => {
    while (sim.nowMs < endMs && sim.violations.length === 0) {
      each();
      await sim.tick();
    }
    expect(sim.violations, sim.trace.slice(-12).join("\n")).toEqual([]);
  };
  await until(FAULTS_MS, () => {
    if (sim.prng.chance(TICK_MS / 20_000)) operate(sim);
    if (sim.prng.chance(TICK_MS / 10_000)) injectFault(sim);
  });
  sim.heal();
  sim.later(5000, () => sim.operate({ type: "instance.start", uuid: UUID }));
  await until(sim.nowMs + HEALING_MS);
  const running = sim.hosts.filter((host) => host.runsInstance()).map(({ peer }) => peer);
  expect(running, sim.trace.slice(-12).join("\n")).toEqual([sim.instance.host]);
  for (const [what, times] of sim.counts) counts.set(what, (counts.get(what) ?? 0) + times);
});

test.each(seeds)("an instance runs on one host at a time (SIM_SEED=%i)", (seed) => simulate(seed));

test.skipIf(seeds.length < 20)("the seeds cover fencing, elections and instance moves", async () => {
  for (const seed of seeds) await simulate(seed);
  const reached = ["fenced", "elected", "instance.released", "instance.place", "instance.release"];
  expect(
    reached.filter((what) => (counts.get(what) ?? 0) < seeds.length / 2),
    JSON.stringify([...counts]),
  ).toEqual([]);
});
