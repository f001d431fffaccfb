import { describe, expect, test } from "vitest";

import { groupReasonOf } from "#shared/scaling-groups/plain-reasons.ts";
import { recoveryJob } from "#shared/manifest/group-jobs.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { GroupWorld } from "./group-world.ts";

// All instances of a group fail their health check, as while their database is down.

const LONG_MS = 300_000;
const spec = (release: string, more: object = {}) => ({
  web: { image: "web", size: 3, port: 8080, health: "/up", params: { release }, ...more },
});
const namesOf = (world: GroupWorld) => world.instances().map(({ name }) => name);
const reasonOf = (world: GroupWorld) => world.group().desiredState?.reason;
const processAt = (world: GroupWorld, at: number) =>
  world.processes.get(world.instances()[at]?.uuid ?? "") ?? expect.unreachable();

async function started(seed: number, more: object = {}): Promise<GroupWorld> {
  const world = new GroupWorld(seed);
  expect(await world.outcomeOf(world.apply(spec("one", more)))).toBe("success");
  await world.run(100_000);
  return world;
}

/** Each instance begins to fail `gapMs` after the one before it. */
async function breakAll(world: GroupWorld, gapMs = 0): Promise<void> {
  world.brokenReleases.add("one");
  for (const [at, process] of [...world.processes.values()].entries())
    process.failsSinceMs = world.nowMs + at * gapMs;
  await world.run(LONG_MS);
}

describe.each([1, 2, 3])("seed %i", (seed) => {
  test.each([0, 4000])(
    "none is replaced if they fail at intervals of %i ms, or recover one by one",
    async (gapMs) => {
      const world = await started(seed);
      const names = namesOf(world);
      await breakAll(world, gapMs);
      world.changeLeader();
      await world.run(LONG_MS);
      expect(groupReasonOf(world.group(), nodesOfCluster(world.state, world.group().id))).toContain(
        "waits instead of replacing",
      );
      for (const process of world.processes.values()) {
        process.failsSinceMs = undefined;
        await world.run(20_000);
      }
      expect([namesOf(world), reasonOf(world), world.group().status]).toEqual([names, "settled", "active"]);
    },
  );

  test("one that does not recover with the others is replaced", async () => {
    const world = await started(seed);
    const names = namesOf(world);
    await breakAll(world);
    world.brokenReleases.clear();
    for (const at of [1, 2]) processAt(world, at).failsSinceMs = undefined;
    await world.run(LONG_MS);
    expect([namesOf(world).filter((name) => names.includes(name)), world.group().status]).toEqual([
      names.slice(1),
      "active",
    ]);
  });

  test("a lost host's instance is replaced meanwhile, but only once", async () => {
    const world = await started(seed);
    await breakAll(world);
    const [, ...others] = namesOf(world);
    world.down.set(processAt(world, 0).host, world.nowMs);
    await world.run(LONG_MS);
    const names = namesOf(world);
    await world.run(3 * LONG_MS);
    expect([namesOf(world), world.processes.size, reasonOf(world)]).toEqual([names, 3, "all_unhealthy"]);
    expect(names).toEqual(expect.arrayContaining(others));
  });

  test("a release that fixes it rolls out, and one that does not is rolled back", async () => {
    const world = await started(seed);
    await breakAll(world);
    expect(await world.outcomeOf(world.apply(spec("deaf")))).toContain("rolled back");
    expect(world.group().profile).toBe(world.group().desiredState?.stable?.profile);
    expect(await world.outcomeOf(world.apply(spec("two")))).toBe("success");
    expect(world.instances().map(({ params }) => params["release"])).toEqual(["two", "two", "two"]);
  });
});

test("one that crashes meanwhile is still replaced", async () => {
  const world = await started(1);
  await breakAll(world);
  const [crashed, ...others] = namesOf(world);
  Object.assign(processAt(world, 0), { exits: 1, upMs: Infinity });
  await world.run(LONG_MS);
  expect(namesOf(world)).toEqual(expect.arrayContaining(others));
  expect(namesOf(world)).not.toContain(crashed);
});

test("a job that changes something else ends meanwhile, and `recover` replaces them", async () => {
  const world = await started(1);
  await breakAll(world);
  expect(await world.outcomeOf(world.apply(spec("one", { size: 2 })))).toBe("success");
  const names = namesOf(world);
  world.brokenReleases.clear();
  expect(await world.outcomeOf(world.act((action) => recoveryJob(action, world.group())))).toBe("success");
  expect(namesOf(world).filter((name) => names.includes(name))).toEqual([]);
});

const HEAL = {
  type: "senlin.policy.health",
  version: "1.1",
  properties: {
    detection: { detection_modes: [{ type: "NODE_STATUS_POLLING" }], node_update_timeout: 0 },
    recovery: { actions: [{ name: "RECREATE" }] },
  },
};

test.each([
  ["a group of one", { size: 1 }],
  ["a group that asks for it", { when_all_unhealthy: "replace" }],
  ["a group with a health policy", { policies: { heal: HEAL } }],
])("%s replaces them", async (_what, more) => {
  const world = await started(1, more);
  const names = namesOf(world);
  await breakAll(world);
  expect(namesOf(world)).not.toEqual(names);
});
