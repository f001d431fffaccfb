import { expect, test } from "vitest";

import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { rolloutProgressOf } from "#shared/scaling-groups/rollout-progress.ts";
import { GroupWorld } from "./group-world.ts";

const spec = (release: string) => ({ image: "web", size: 3, port: 8080, params: { release } });

/** Applies a release over another one, and returns each progress that a reader could see. */
async function progressOf(release: string) {
  const world = new GroupWorld(1, { hosts: 3 });
  await world.outcomeOf(world.apply({ web: spec("one") }));
  const now = () =>
    rolloutProgressOf(world.state, world.group(), nodesOfCluster(world.state, world.group().id));
  expect(now()).toBeNull();
  const seen: NonNullable<ReturnType<typeof now>>[] = [];
  world.apply({ web: spec(release) });
  await world.until(() => {
    const progress = now();
    if (progress !== null) seen.push(progress);
    return progress === null && seen.length > 0;
  });
  return seen;
}

test("a rollout's progress counts the ready instances of the new release", async () => {
  const seen = await progressOf("two");
  expect([...new Set(seen.map(({ ready }) => ready))]).toEqual([0, 1, 2, 3]);
  expect(seen).toContainEqual({ ready: 1, starting: 1, outdated: 2, is_restart: false, failure: null });
});

test("a failed rollout's progress names the failure, and counts the former release", async () => {
  expect((await progressOf("crash")).at(-1)).toMatchObject({
    ready: 3,
    failure: expect.stringContaining("exited with code 1"),
  });
});
