import { expect } from "vitest";

import type { Prng } from "#shared/lib/prng.ts";
import type { Kind } from "#test/support/database-hosts.ts";

import { injectFaults, type Step } from "./faults.ts";
import { checkReplicaSets } from "./consistency-check.ts";
import { DatabaseFaultHarness, type DurabilityMode } from "./harness.ts";

/** Injects faults into replica sets under load. Fails on forbidden data loss, split brain or a misreported write. */
export async function runFaultScenario(
  name: string,
  random: Prng,
  {
    kinds,
    promise = "fast",
    steps,
  }: { readonly kinds: readonly Kind[]; readonly promise?: DurabilityMode; readonly steps: readonly Step[] },
): Promise<void> {
  await using world = await DatabaseFaultHarness.create(random);
  try {
    world.record(`writes are ${promise}`);
    await world.start({ kinds, promise });
    await injectFaults(world, steps);
    const results = await checkReplicaSets(world);
    for (const [kind, { acknowledged, unseen, unsynced }] of results)
      world.record(
        `${kind}: ${acknowledged} writes; gone are ${unseen} that no replica had, ${unsynced} that no disk had`,
      );
    const none = { lost: [], late: [], untrue: [] };
    expect(Object.fromEntries([...results].map(([kind, { verdict }]) => [kind, verdict]))).toEqual(
      Object.fromEntries([...results].map(([kind]) => [kind, none])),
    );
  } catch (error) {
    const directory = await world.saveArtifacts(name);
    throw new Error(`${String(error)}\n${name}; what happened: ${directory}\n${world.timeline}`, {
      cause: error,
    });
  }
}
