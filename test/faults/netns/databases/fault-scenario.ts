import { expect } from "vitest";

import type { Prng } from "#shared/lib/prng.ts";

import { injectFaults, type Step } from "./faults.ts";
import { checkReplicaSets } from "./consistency-check.ts";
import { DatabaseFaultHarness, type DurabilityMode } from "./harness.ts";
import { StatusWatch } from "./status-watch.ts";
import type { TrialKind } from "./trial-engines.ts";

/**
 * Injects faults into replica sets and applications under load. Fails on forbidden data loss, split brain, a
 * misreported write or a wrong status. Returns how many subjects had an outage that status had to name.
 */
export async function runFaultScenario(
  name: string,
  random: Prng,
  {
    kinds,
    promise: durability = "fast",
    steps,
  }: {
    readonly kinds: readonly TrialKind[];
    readonly promise?: DurabilityMode;
    readonly steps: readonly Step[];
  },
): Promise<number> {
  await using world = await DatabaseFaultHarness.create(random);
  try {
    world.record(`writes are ${durability}`);
    await world.start({ kinds, promise: durability });
    await using status = new StatusWatch(world);
    await injectFaults(world, status, steps);
    // The current primary may have missed the last removal of the filler values.
    for (const set of world.sets.values()) await set.freeMemory();
    const { wrong, outages, calm } = await status.check();
    for (const { text, atMs } of wrong) world.record(`!!! ${text}`, atMs);
    console.info(`${name}: checked ${calm} samples of status without an outage, and with one:`, outages);
    const results = await checkReplicaSets(world);
    for (const [kind, { acknowledged, unseen, unsynced }] of results)
      world.record(
        `${kind}: ${acknowledged} writes; gone are ${unseen} that no replica had, ${unsynced} that no disk had`,
      );
    const none = { lost: [], late: [], untrue: [] };
    expect(Object.fromEntries([...results].map(([kind, { verdict }]) => [kind, verdict]))).toEqual(
      Object.fromEntries([...results].map(([kind]) => [kind, none])),
    );
    expect([...new Set(wrong.map(({ text }) => text))]).toEqual([]);
    return outages.size;
  } catch (error) {
    const directory = await world.saveArtifacts(name);
    throw new Error(`${String(error)}\n${name}; what happened: ${directory}\n${world.timeline}`, {
      cause: error,
    });
  }
}
