import { expect, test } from "vitest";

import { drainJob } from "#shared/planner/drain-host.ts";
import { updatePlan } from "#shared/scaling-groups/plans/cluster-actions.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { GroupWorld } from "./group-world.ts";

const HOST = "peer-2";

function drain(world: GroupWorld, peer: string): number {
  const roles = { promote: true, leads: false, candidate: true, answers: true };
  const assign = { type: "member.assign_role", peer, role: "drained", ...roles } as const;
  return world.submit(drainJob({ peer, name: peer }, [assign], false));
}

function unpackSlowly(world: GroupWorld): void {
  for (const peer of world.peers) world.unpacking.add(peer);
}

async function withContainers(count: number): Promise<GroupWorld> {
  const world = new GroupWorld(1, { hosts: 3 });
  for (let n = 1; n <= count; n += 1) {
    const spec = makeInstanceSpec(n, { kind: "container", system: "box" });
    world.log.must({ type: "instance.create", ...spec, nics: [], host: HOST });
  }
  await world.run(3000);
  return world;
}

const all = (world: GroupWorld) => [...world.state.instances.values()];

test("a drain stops no container before its target has the image, and still spreads them", async () => {
  const world = await withContainers(4);
  unpackSlowly(world);
  const id = drain(world, HOST);
  await world.run(60_000);
  expect([...world.processes.values()].map(({ host }) => host)).toEqual([HOST, HOST, HOST, HOST]);
  world.unpacking.clear();
  expect(await world.outcomeOf(id)).toBe("success");
  expect(
    all(world)
      .map(({ host }) => host ?? "")
      .toSorted(),
  ).toEqual(["peer-1", "peer-1", "peer-3", "peer-3"]);
  expect(all(world).filter(({ reservedOn }) => reservedOn)).toEqual([]);
});

test("a canceled move leaves the container running, and frees its target's capacity", async () => {
  const world = await withContainers(1);
  unpackSlowly(world);
  const id = drain(world, HOST);
  await world.until(() => all(world)[0]?.reservedOn !== undefined);
  world.log.must({ type: "job.cancel", id });
  world.unpacking.clear();
  await world.run(10_000);
  expect([all(world)[0]?.host, all(world)[0]?.reservedOn, world.processes.size]).toEqual([
    HOST,
    undefined,
    1,
  ]);
});

test("a group's only instance stays in service until its target has the image", async () => {
  const world = new GroupWorld(1, { hosts: 3 });
  const web = { image: "box", port: 8080, health: "/", update: { surge: false } };
  expect(await world.outcomeOf(world.apply({ web }))).toBe("success");
  unpackSlowly(world);
  const id = drain(world, all(world)[0]?.host ?? "");
  await world.run(60_000);
  expect([...world.state.groupNodes.values()]).toMatchObject([{ status: "active", leaving: null }]);
  world.unpacking.clear();
  expect(await world.outcomeOf(id)).toBe("success");
});

test("a release that must change hosts waits for the other host's image", async () => {
  const world = new GroupWorld(1, { hosts: 2, memory: 2048 });
  expect(await world.outcomeOf(world.apply({ web: { image: "box" } }))).toBe("success");
  const { uuid, host } = all(world)[0] ?? expect.unreachable();
  const filler = makeInstanceSpec(9, { memory: { min: 900, max: 900 } });
  world.log.must({ type: "instance.create", ...filler, nics: [], host });
  unpackSlowly(world);
  const id = world.apply({ web: { image: "box", memory: 1200 } });
  await world.run(60_000);
  expect(world.processes.has(uuid)).toBe(true);
  world.unpacking.clear();
  expect(await world.outcomeOf(id)).toBe("success");
  expect(world.instances().map((one) => one.host === host)).toEqual([false]);
});

test.each([true, false])(
  "an update by Senlin's script (rolling: %s) first has the image unpacked",
  async (rolling) => {
    const world = new GroupWorld(1, { hosts: 2 });
    expect(await world.outcomeOf(world.apply({ web: { image: "box" } }))).toBe("success");
    const context = { clusterView: world.view, action: "update", random: world.prng };
    const properties = { system: "box", memory: 256 };
    const spec = { type: "muster.instance", version: "1.0", properties };
    world.log.must({
      type: "profile.create",
      id: "next",
      name: "next",
      kind: "muster.instance-1.0",
      spec,
      metadata: {},
      by: "a",
    });
    const steps = updatePlan(context, world.group(), {
      changes: { profile: "next" },
      profileOnly: false,
      ...(rolling && { rolling }),
    });
    const events = JSON.stringify(steps).match(
      /elasticcluster.begin|instances.prepare-image|elasticnode.recreate/g,
    );
    expect(events).toEqual(["elasticcluster.begin", "instances.prepare-image", "elasticnode.recreate"]);
  },
);
