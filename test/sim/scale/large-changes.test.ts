import { expect, test } from "vitest";

import { applyJobSpec } from "#shared/manifest/manifest.ts";
import { hostLoad } from "#shared/registry/queries/host-load.ts";
import { WEB } from "./changes.ts";
import { LargeWorld, many, peerOf } from "./large-world.ts";
import { createScripted } from "./senlin-actions.ts";

/** Returns, for each block of work from now on that creates instances, how many. */
function creationsPerBlock(world: LargeWorld): readonly number[] {
  const counts: number[] = [];
  world.block = (_name, work) => {
    const before = world.state.instances.size;
    const result = work();
    if (world.state.instances.size > before) counts.push(world.state.instances.size - before);
    return result;
  };
  return counts;
}

test("new instances are created side by side, each on the host with most room, and with a line in the log", async () => {
  const world = new LargeWorld(4);
  const counts = creationsPerBlock(world);
  await world.apply({ instances: many(40, "one", WEB) });
  expect(counts).toEqual([32, 8]);
  expect([1, 2, 3, 4].map((n) => hostLoad(world.state, peerOf(n)).count)).toEqual([10, 10, 10, 10]);
  expect(world.state.instances.values().every(({ made }) => made)).toBe(true);
  expect(
    world.state.jobs.get(1)?.log.filter(({ text }) => /^create instance one\d+$/.test(text)),
  ).toHaveLength(40);
});

test("an instance waits for the one whose address it uses", async () => {
  const world = new LargeWorld(2);
  const counts = creationsPerBlock(world);
  await world.apply({
    instances: { other: WEB, app: { ...WEB, env: { OSP_DB: { address: "db" } } }, db: WEB },
  });
  expect(counts).toEqual([2, 1]);
});

test("if an instance no longer fits, those before it are created and the job names it", async () => {
  const world = new LargeWorld(1);
  const job = applyJobSpec(world.plan({ instances: many(4, "one", { ...WEB, vcpus: 2 }) }));
  world.must({
    type: "cluster.configure",
    instance_policy: {
      "vcpu-ratio": 4 / (world.membership.view(peerOf(1)).report?.facts.static.cpu.cores ?? 1),
    },
  });
  await expect(world.run(job)).rejects.toThrow(/one2.*CPUs/);
  expect([...world.state.instances.values()]).toMatchObject([
    { name: "one0", made: true },
    { name: "one1", made: true },
  ]);
});

test("a Senlin action on many nodes takes several log entries", async () => {
  const world = new LargeWorld(10);
  const counts = creationsPerBlock(world);
  await createScripted(world, 600);
  expect(counts).toEqual([256, 256, 88]);
});

test("the dry run of a large rollout yields, and names every instance although twice as many would not fit the group", async () => {
  const world = new LargeWorld(10);
  await world.apply({ scaling_groups: { web: { ...WEB, size: 600 } } });
  let slices = 0;
  world.block = (_name, work) => ((slices += 1), work());
  const { losses } = world.plan({ scaling_groups: { web: { ...WEB, memory: "129M" } } });
  expect([...losses.keys()].filter((text) => text.includes("is replaced"))).toHaveLength(600);
  expect(slices).toBeGreaterThan(50);
});

test("groups without capacity are retried in turns, so the last one grows although the others cannot", async () => {
  const world = new LargeWorld(1);
  await world.apply({
    scaling_groups: {
      ...many(40, "huge", { ...WEB, memory: "999G", size: 0 }),
      last: { ...WEB, memory: "200G", size: 1 },
    },
  });
  const groups = () => [...world.state.scalingGroups.values()];
  for (const { id } of groups())
    world.must({ type: "scalinggroup.resize", id, size: 2, action: world.newUuid() });
  await world.until(() => groups().every(({ desiredState }) => desiredState?.reason === "no_capacity"));
  world.addHost(2);
  await world.until(() => world.state.instances.size === 2);
  expect(hostLoad(world.state, peerOf(2)).count).toBe(1);
});
