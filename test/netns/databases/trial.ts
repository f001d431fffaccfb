import { expect } from "vitest";

import type { Prng } from "#shared/lib/prng.ts";
import type { Kind } from "#test/support/databases.ts";

import { suffer, type Step } from "./faults.ts";
import { judge } from "./judge.ts";
import { World, type SetPromise } from "./world.ts";

/** Injects faults into replica sets under load. Fails on forbidden data loss, split brain or a misreported write. */
export async function trial(
  name: string,
  random: Prng,
  {
    kinds,
    promise = "fast",
    steps,
  }: { readonly kinds: readonly Kind[]; readonly promise?: SetPromise; readonly steps: readonly Step[] },
): Promise<void> {
  await using world = await World.create(random);
  try {
    world.tell(`writes are ${promise}`);
    await world.start({ kinds, promise });
    await suffer(world, steps);
    const judged = await judge(world);
    for (const [kind, { acknowledged, unseen, unsynced }] of judged)
      world.tell(
        `${kind}: ${acknowledged} writes; gone are ${unseen} that no replica had, ${unsynced} that no disk had`,
      );
    const none = { lost: [], late: [], untrue: [] };
    expect(Object.fromEntries([...judged].map(([kind, { verdict }]) => [kind, verdict]))).toEqual(
      Object.fromEntries([...judged].map(([kind]) => [kind, none])),
    );
  } catch (error) {
    const folder = await world.keep(name);
    throw new Error(`${String(error)}\n${name}; what happened: ${folder}\n${world.story}`, { cause: error });
  }
}
