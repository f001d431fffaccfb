import { expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { oncePerSeed, selectSeeds } from "#test/sim/seeds.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";
import { FAULTS, type EventName } from "./faults.ts";
import { simulate } from "./simulation.ts";

// Goal: a volume never has two writers, and never loses an acknowledged write, whether or not its timers work. It keeps
// serving without a quorum or agents, and regains its two copies after any fault.
// Method: the real reconcilers and reducers run on models of the data path, in virtual time. SIM_SEEDS=n runs n seeds,
// SIM_SEED=k replays one, and SIM_TRACE=1 prints its steps.

const seeds = selectSeeds(20_000, 300);
const events = new Set<string>();
const BATCH = 100;

const simulateOnce = oncePerSeed(async (seed) => {
  const outcome = await simulate(seed);
  for (const event of outcome.events) events.add(event);
  expect(outcome.violations, `SIM_SEED=${seed}`).toEqual([]);
});

const batches = [...Map.groupBy(seeds, (_seed, i) => Math.floor(i / BATCH)).values()];

test.each(batches.map((batch) => [batch[0], batch] as const))(
  "volumes survive random faults (from SIM_SEED=%i)",
  async (_first, batch) => {
    for (const seed of batch) await simulateOnce(seed);
  },
);

test.each([[12_280, "a host to which resyncs once failed gets the replica if its other host is lost"]])(
  "SIM_SEED=%i: %s",
  (seed) => simulateOnce(seed),
);

test.skipIf(seeds.length < 300)("the seeds reach every kind of recovery", async () => {
  for (const seed of seeds) await simulateOnce(seed);
  const expected = ["served without a quorum", "rebuilt a replica elsewhere", "rebuilt an unused copy"];
  expect([...events]).toEqual(expect.arrayContaining([...expected, "volume.resume", "volume.switch"]));
});

// A fixed scenario, with one fault on one of three hosts at one step. An extended run tries every step.
test.skipIf(seeds.length === 1).each(Object.keys(FAULTS) as EventName[])(
  "volumes survive at any step: %s",
  async (name) => {
    const prng = new Prng(name.length);
    for (let step = 1, isWithin = true; isWithin; step += IS_EXTENDED ? 1 : prng.between(1, 100))
      for (const host of [0, 1, 2]) {
        const outcome = await simulate(3 * step + host, { name, step, host });
        expect(outcome.violations, `at step ${step} on host ${host}`).toEqual([]);
        isWithin = outcome.steps >= step;
      }
  },
);
