import { expect, test } from "vitest";

import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { INSTANCES_PER_HOST_MAX } from "#shared/model/instance-reports.ts";
import { drainJob } from "#shared/planner/drain-host.ts";
import { JOB_CHARS_MAX, JOBS_RUNNING_MAX } from "#shared/registry/limits.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { liveChildrenOf, liveJobs } from "#shared/registry/queries/jobs.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { GroupWorld } from "./group-world.ts";

const HOST = "peer-2";
const WEB = { image: "web", size: 18, port: 8080, health: "/health" };

const assign = (peer: string, role: "drained" | "regular") =>
  ({
    type: "member.assign_role",
    peer,
    role,
    promote: true,
    leads: false,
    candidate: true,
    answers: true,
  }) as const;
const drain = (world: GroupWorld, peer = HOST): number =>
  world.submit(drainJob({ peer, name: peer }, [assign(peer, "drained")], false));
const leftOn = (world: GroupWorld) =>
  [...world.state.instances.values()].filter(({ host, deleting }) => host === HOST && !deleting);
const childrenOf = (world: GroupWorld, id: number) =>
  [...world.state.jobs.values()].filter(({ parent }) => parent === id);

async function withGroup(web: object): Promise<GroupWorld> {
  const world = new GroupWorld(1, { hosts: 3, memory: 65_536 });
  expect(await world.outcomeOf(world.apply({ web }))).toBe("success");
  return world;
}

function create(world: GroupWorld, n: number, host: string, mib = 128): void {
  const spec = makeInstanceSpec(n, { nics: [], memory: { min: mib, max: mib } });
  world.log.must({ type: "instance.create", ...spec, nics: [], host, memory_room: 1_000_000 });
}

async function withInstances(count: number): Promise<GroupWorld> {
  const world = new GroupWorld(1, { hosts: 3, memory: 65_536 });
  world.log.must({ type: "cluster.configure", instance_policy: { "spindle-ratio": 1000 } });
  for (let n = 1; n <= count; n += 1) create(world, n, HOST);
  await world.run(3000);
  return world;
}

test.each(IS_EXTENDED ? [40, INSTANCES_PER_HOST_MAX] : [40])(
  "%i instances move once each, 32 at a time, across leader changes",
  async (count) => {
    const world = await withInstances(count);
    const id = drain(world);
    const most = { moves: 0, chars: 0 };
    world.watch = () => () => {
      most.moves = Math.max(most.moves, liveChildrenOf(world.state, id).length);
      most.chars = Math.max(most.chars, world.state.jobs.get(id)?.size ?? 0);
      if (world.prng.chance(0.05)) world.changeLeader();
    };
    expect(await world.outcomeOf(id)).toBe("success");
    expect([leftOn(world), childrenOf(world, id).length, most.moves]).toEqual([[], count, 32]);
    expect(most.chars).toBeLessThan(JOB_CHARS_MAX);
  },
);

test("a load-balanced group stays at its size, with one batch of spares", async () => {
  const world = await withGroup(WEB);
  const seen = { fewest: Infinity, most: 0 };
  world.watch = () => () => {
    const nodes = nodesOfCluster(world.state, world.group().id);
    const serving = nodes.filter(({ status, leaving }) => status === "active" && leaving === null);
    seen.fewest = Math.min(seen.fewest, serving.length);
    seen.most = Math.max(seen.most, nodes.length);
  };
  expect(await world.outcomeOf(drain(world))).toBe("success");
  expect([leftOn(world), seen]).toEqual([[], { fewest: 18, most: 23 }]);
});

test("a group without a health check restarts one batch at a time", async () => {
  const world = await withGroup({ image: "web", size: 12, update: { batch: 2 } });
  let most = 0;
  world.watch = () => () =>
    void (most = Math.max(most, world.instances().filter(({ host }) => host === null).length));
  expect([await world.outcomeOf(drain(world)), most]).toEqual(["success", 2]);
});

test("an instance that fits nowhere is reported with the reason, and does not block the others", async () => {
  const world = await withInstances(2);
  create(world, 0, HOST, 100_000);
  const id = drain(world);
  expect(await world.outcomeOf(id)).toMatch(/^web0.example.com was not moved: .*memory.* \(job \d+\)$/);
  expect(world.state.jobs.get(id)?.ops[0]?.result).toMatchObject({
    done: ["moved to other hosts: web1.example.com, web2.example.com"],
  });
  expect(childrenOf(world, id)).toHaveLength(4);
});

test("the members of a host that fails during its drain are replaced", async () => {
  const world = await withGroup(WEB);
  const id = drain(world);
  await world.run(2000);
  world.down.set(HOST, world.nowMs);
  expect([await world.outcomeOf(id), leftOn(world)]).toEqual(["success", []]);
});

test("an instance that another job moves meanwhile is awaited, and does not move again", async () => {
  const world = await withInstances(1);
  const { steps, locks } = planOnLeader({
    what: "move_instance",
    instance: "i-1",
    where: { host: "peer-3" },
  });
  world.submit({ ops: [{ name: "MOVE", params: {}, steps: [{ do: "pause", ms: 5000 }, ...steps] }], locks });
  expect([await world.outcomeOf(drain(world)), world.state.instances.get("i-1")?.host]).toEqual([
    "success",
    "peer-3",
  ]);
});

test("canceling a drain cancels its moves, and another drain completes it", async () => {
  const world = await withGroup(WEB);
  const id = drain(world);
  await world.until(() => world.state.groupNodes.values().some(({ move }) => move !== undefined));
  world.log.must({ type: "job.cancel", id });
  expect(liveJobs(world.state)).toEqual([]);
  await world.run(60_000);
  expect([leftOn(world).length, world.instances().length]).toEqual([6, 18]);
  expect([await world.outcomeOf(drain(world)), leftOn(world)]).toEqual(["success", []]);
});

test("a drain ends when its host returns to service", async () => {
  const world = await withInstances(40);
  const id = drain(world);
  await world.until(() => childrenOf(world, id).length > 0);
  world.log.must(assign(HOST, "regular"));
  expect(await world.outcomeOf(id)).toMatch(/back in service/);
  expect(childrenOf(world, id)).toHaveLength(32);
});

test("a drain in the last job slot does not keep its own moves from starting", async () => {
  const world = await withInstances(1);
  for (let n = 1; n < JOBS_RUNNING_MAX; n += 1)
    world.submit({ ops: [{ name: "WAIT", params: {}, steps: [{ do: "pause", ms: 86_400_000 }] }] });
  expect(await world.outcomeOf(drain(world))).toBe("success");
});
