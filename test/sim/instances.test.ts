import { expect, test } from "vitest";

import { InstancesWorld, TICK_MS } from "./instances-world.ts";

// Goal: an instance never runs on two hosts at once, and runs on its assigned host after faults are healed.
// Method: runs the real controller, reconcilers, leases, decisions and reducers on deterministic models of hosts,
// fencing and the network. SIM_SEEDS=n runs n seeds, and SIM_SEED=k replays one.

const one = process.env["SIM_SEED"];
const many = Number(process.env["SIM_SEEDS"] ?? 20);
const seeds = one === undefined ? Array.from({ length: many }, (_, i) => i + 1) : [Number(one)];
const counts = new Map<string, number>();

const FAULTS_MS = 300_000;
const HEALING_MS = 90_000;
const UUID = "i-1";

function operate(world: InstancesWorld): void {
  const { prng } = world;
  const { peer } = prng.pick(world.hosts);
  const grace = { grace_s: prng.below(40) };
  prng.pick([
    () => world.operate({ type: "instance.release", uuid: UUID, next: prng.chance(0.8) ? peer : null }),
    () => world.operate({ type: "instance.release", uuid: UUID, next: peer }),
    () => world.operate({ type: "instance.restart", uuid: UUID, ...grace }),
    () => {
      world.operate({ type: "instance.stop", uuid: UUID, ...grace });
      world.later(prng.below(5000), () => world.operate({ type: "instance.start", uuid: UUID }));
    },
  ])();
}

function disturb(world: InstancesWorld): void {
  const { prng, hosts } = world;
  const host = prng.chance(0.6)
    ? (hosts.find(({ peer }) => peer === world.instance.host) ?? prng.pick(hosts))
    : prng.pick(hosts);
  prng.pick([
    () => world.cut(),
    () => world.heal(),
    () => host.restart(),
    () => {
      host.heldUntilMs = world.nowMs + prng.below(60_000);
    },
    () => {
      host.stop();
      world.later(prng.below(60_000), () => host.start());
    },
  ])();
}

test.each(seeds)("an instance runs on one host at a time (SIM_SEED=%i)", async (seed) => {
  using world = new InstancesWorld(seed);
  const until = async (endMs: number, each: () => void = () => undefined): Promise<void> => {
    while (world.nowMs < endMs && world.faults.length === 0) {
      each();
      await world.tick();
    }
    expect(world.faults, world.story.slice(-12).join("\n")).toEqual([]);
  };
  await until(FAULTS_MS, () => {
    if (world.prng.chance(TICK_MS / 20_000)) operate(world);
    if (world.prng.chance(TICK_MS / 10_000)) disturb(world);
  });
  world.heal();
  world.later(5000, () => world.operate({ type: "instance.start", uuid: UUID }));
  await until(world.nowMs + HEALING_MS);
  const running = world.hosts.filter((host) => host.runsIt()).map(({ peer }) => peer);
  expect(running, world.story.slice(-12).join("\n")).toEqual([world.instance.host]);
  for (const [what, times] of world.counts) counts.set(what, (counts.get(what) ?? 0) + times);
});

test.skipIf(one !== undefined || many < 20)("the seeds cover fencing, elections and instance moves", () => {
  const reached = ["fenced", "elected", "instance.released", "instance.place", "instance.release"];
  expect(
    reached.filter((what) => (counts.get(what) ?? 0) < many / 2),
    JSON.stringify([...counts]),
  ).toEqual([]);
});
