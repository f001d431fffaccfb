import { expect, test } from "vitest";

import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { stopTimeoutOf } from "#shared/registry/queries/stop-timeouts.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { jobsAwaiting } from "#shared/scaling-groups/awaiting-jobs.ts";
import { GroupWorld } from "./group-world.ts";

const WEB = { image: "web", size: 2 };
const draining = (drain_timeout_s: number) => ({ update: { drain_timeout_s } });

async function withGroup(web: object): Promise<GroupWorld> {
  const world = new GroupWorld(1);
  expect(await world.outcomeOf(world.apply({ web: { ...WEB, ...web } }))).toBe("success");
  return world;
}

/** Applies a change, and returns the times that the instances were given to stop. */
async function timesOf(world: GroupWorld, web: object): Promise<number[]> {
  const times = new Set<number>();
  world.watch = () => () => {
    for (const { wanted: desired, graceS } of world.state.instances.values())
      if (desired !== "up") times.add(graceS);
  };
  expect(await world.outcomeOf(world.apply({ web: { ...WEB, ...web } }))).toBe("success");
  return [...times];
}

test.each([
  [{}, 20],
  [{ stop_timeout_s: 90 }, 90],
  [draining(60), 60],
  [draining(0), 20],
  [{ stop_timeout_s: 90, ...draining(60) }, 90],
  [{ stop_timeout_s: 90, update: { surge: false } }, 90],
])("a group with %j gives its instances %i s in a release and a scale-in", async (web, seconds) => {
  const world = await withGroup(web);
  const next = { ...web, params: { release: "2" } };
  expect(await timesOf(world, next)).toEqual([seconds]);
  expect(await timesOf(world, { ...next, size: 1 })).toEqual([seconds]);
});

test("the release that sets the time already applies it to the old instances", async () => {
  expect(await timesOf(await withGroup({}), { stop_timeout_s: 90 })).toEqual([90]);
});

test("an instance with a lease stops before a move takes the lease away", async () => {
  const world = await withGroup({ size: 1, stop_timeout_s: 90 });
  const { uuid, host } = world.instances()[0] as Instance;
  const isLeaseless = () => world.state.instances.get(uuid)?.host === null && world.processes.has(uuid);
  const seen = new Set<boolean>();
  world.watch = () => () => void seen.add(isLeaseless());
  const { steps, locks } = planOnLeader({ what: "move_instance", instance: uuid, where: {} });
  const id = world.submit({ ops: [{ name: "MOVE", params: {}, steps }], locks });
  await world.until(() => seen.add(isLeaseless()) && world.state.jobs.get(id)?.status === "success");
  const moved = world.state.instances.get(uuid) as Instance;
  expect([[...seen], moved.host === host, moved.wanted, moved.graceS]).toEqual([[false], false, "up", 90]);
  expect(stopTimeoutOf(world.state, moved)).toBe(90);
});

test("a host's warning reaches the job of the release, and no other", async () => {
  const world = await withGroup({});
  const other = world.apply({ other: WEB }) ?? 0;
  const id = world.apply({ web: { ...WEB, params: { release: "2" } } }) ?? 0;
  const stopping = () => world.state.instances.values().find((one) => one.wanted !== "up");
  await world.until(() => stopping() !== undefined);
  expect(jobsAwaiting(world.state, stopping() as Instance)).toEqual([id]);
  world.log.must({ type: "job.log", jobs: [id, 1, 999], text: "warning: killed" });
  const isWarned = (job: number) =>
    world.state.jobs.get(job)?.log.some(({ text }) => text === "warning: killed");
  expect([id, other, 1].map(isWarned)).toEqual([true, false, false]);
});
