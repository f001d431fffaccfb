import { expect, test } from "vitest";

import { clusterSubject, orderJobSpec } from "#shared/scaling-groups/action-job-specs.ts";
import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { recoveryJob, resizeJob, restartJob, rollbackJob } from "#shared/manifest/group-jobs.ts";
import { isApplying } from "#shared/manifest/manifest.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { GroupWorld } from "./group-world.ts";
import { SCALING_GROUP_NODES_MAX } from "#shared/registry/limits.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";

// What a user sees of a native scaling group, case by case.

const WEB = { port: 8080, health: "/health" };
const STORE = { disks: ["16M"], health: "/health" };
const spec = (release: string, more: object = {}) => ({
  image: "web",
  size: 3,
  params: { release },
  ...more,
});
const releasesOf = (world: GroupWorld, name = "web") =>
  world.instances(name).map(({ params }) => params["release"]);
const uuidsOf = (world: GroupWorld) => world.instances().map(({ uuid }) => uuid);
const hostsOf = (world: GroupWorld, name = "web") =>
  world
    .instances(name)
    .map(({ host }) => host ?? "")
    .toSorted();

async function started(
  more: object,
  options: ConstructorParameters<typeof GroupWorld>[1] = {},
): Promise<GroupWorld> {
  const world = new GroupWorld(1, { hosts: 3, ...options });
  expect(await world.outcomeOf(world.apply({ web: spec("one", more) }))).toBe("success");
  return world;
}

/** Returns the fewest instances in service and the most that exist, from now on. */
function extremesOf(world: GroupWorld) {
  const seen = { fewest: Infinity, most: 0 };
  world.watch = () => () => {
    const nodes = nodesOfCluster(world.state, world.group().id);
    seen.fewest = Math.min(
      seen.fewest,
      nodes.filter((one) => one.status === "active" && one.leaving === null).length,
    );
    seen.most = Math.max(seen.most, nodes.length);
  };
  return seen;
}

test("instances are named after their group, and an unchanged file changes nothing", async () => {
  const world = await started(WEB);
  expect(world.instances().map(({ name }) => name)).toEqual(["web-1", "web-2", "web-3"]);
  expect(world.apply({ web: spec("one", WEB) })).toBeNull();
});

test.each([
  ["deaf", WEB, /^web-\d: The health check did not pass within 60 s: timed out$/],
  ["deaf", { health: "/health" }, /The health check did not pass/],
  ["crash", {}, /exited with code 1/],
])("a first apply of the release %s with %o fails, and so does a second", async (release, more, message) => {
  const world = new GroupWorld(1);
  for (const _ of [1, 2])
    expect(await world.outcomeOf(world.apply({ web: spec(release, more) }))).toMatch(message);
  expect(await world.outcomeOf(world.apply({ web: spec("fixed", more) }))).toBe("success");
  expect(releasesOf(world)).toEqual(["fixed", "fixed", "fixed"]);
});

test.each([
  ["crash", {}],
  ["crash", WEB],
  ["deaf", WEB],
])("the release %s with %o replaces no instance", async (release, more) => {
  const world = await started(more);
  const [before, seen] = [uuidsOf(world), extremesOf(world)];
  expect(await world.outcomeOf(world.apply({ web: spec(release, more) }))).toMatch(
    /^The update failed and was rolled back\. web-4: /,
  );
  expect([uuidsOf(world), seen]).toEqual([before, { fewest: 3, most: 4 }]);
  expect(world.apply({ web: spec("one", more) })).toBeNull();
});

test("a worker that exits cleanly every 3 s is rolled out", async () => {
  const world = await started({});
  expect(await world.outcomeOf(world.apply({ web: spec("brief") }))).toBe("success");
});

test("a wrong health path is undone, and a right one restarts nothing", async () => {
  const world = await started(WEB);
  const before = uuidsOf(world);
  expect(await world.outcomeOf(world.apply({ web: spec("one", { ...WEB, health: "/wrong" }) }))).toMatch(
    /rolled back.*health check/,
  );
  expect(await world.outcomeOf(world.apply({ web: spec("one", { ...WEB, health: "/up" }) }))).toBe("success");
  expect(uuidsOf(world)).toEqual(before);
});

test("a rollback supersedes a rollout, and keeps the instances that it had not reached", async () => {
  const world = await started({ ...WEB, size: 4 });
  const [before, seen] = [uuidsOf(world), extremesOf(world)];
  const update = world.apply({ web: spec("two", { ...WEB, size: 4 }) });
  await world.until(() => !world.state.instances.has(before[0] ?? ""));
  const rollback = world.act((action) => rollbackJob(world.view, action, world.group(), "a"));
  expect(await world.outcomeOf(update)).toMatch(/has superseded this one/);
  expect(await world.outcomeOf(rollback)).toBe("success");
  expect([releasesOf(world), uuidsOf(world).slice(0, 3), seen]).toEqual([
    Array(4).fill("one"),
    before.slice(1),
    { fewest: 4, most: 5 },
  ]);
});

test("a rollback after a finished rollout returns to the release before, with its health path", async () => {
  const world = await started(WEB);
  await world.outcomeOf(world.apply({ web: spec("two", { ...WEB, health: "/up" }) }));
  expect(
    await world.outcomeOf(world.act((action) => rollbackJob(world.view, action, world.group(), "a"))),
  ).toBe("success");
  expect([world.apply({ web: spec("one", WEB) }), world.state.profiles.size]).toEqual([null, 1]);
});

test("groups roll out side by side, and a manifest that only waits blocks no other", async () => {
  const world = await started({});
  await world.outcomeOf(world.apply({ api: spec("one") }));
  const job = world.apply({ web: spec("crash"), api: spec("two") });
  await world.until(
    () => releasesOf(world).includes("crash") && releasesOf(world, "api").includes("two"),
    5000,
  );
  expect([...world.state.jobs.values()].some(isApplying)).toBe(false);
  expect(await world.outcomeOf(job)).toMatch(/^web: The update failed/);
  expect([releasesOf(world), releasesOf(world, "api")]).toEqual([Array(3).fill("one"), Array(3).fill("two")]);
});

test("a canceled rollout stops where it is, and a rollback undoes it", async () => {
  const world = await started(STORE);
  const job = world.apply({ web: spec("two", STORE) });
  await world.until(() => releasesOf(world).includes("two"));
  world.log.must({ type: "job.cancel", id: job ?? -1 });
  await world.run(120_000);
  expect(releasesOf(world)).toEqual(["one", "one", "two"]);
  await world.outcomeOf(world.act((action) => rollbackJob(world.view, action, world.group(), "a")));
  expect(releasesOf(world)).toEqual(["one", "one", "one"]);
});

test("an instance stops at its drain timeout, however long its requests take", async () => {
  const world = await started({ ...WEB, update: { drain_timeout_s: 5 } }, { requestMs: 1e9 });
  world.act((action) => resizeJob(world.view, action, world.group(), 2));
  await world.run(4000);
  expect(world.instances().filter((one) => one.wanted === "up")).toHaveLength(3);
  await world.until(() => world.instances().length === 2, 5000);
});

test.each([
  ["without disks is replaced", { health: "/health" }, false],
  ["with disks is restarted", STORE, true],
])("a hung instance %s", async (_name, more, isKept) => {
  const world = await started(more);
  const [uuid = ""] = uuidsOf(world);
  Object.assign(world.processes.get(uuid) ?? {}, { isHung: true });
  await world.until(() => world.group().status === "warning");
  await world.until(() => world.group().status === "active" && world.instances().length === 3);
  expect([world.state.instances.has(uuid), world.processes.get(uuid)?.isHung]).toEqual([isKept, undefined]);
});

test("a stopped instance stays stopped until `recover`, and a deleted one is replaced", async () => {
  const world = await started({});
  const [stopped = "", deleted = ""] = uuidsOf(world);
  world.log.must({ type: "instance.stop", uuid: stopped });
  world.log.must({ type: "instance.delete", uuid: deleted });
  await world.run(120_000);
  expect(world.instances().map((one) => `${one.name} ${one.wanted}`)).toEqual([
    "web-1 down",
    "web-3 up",
    "web-4 up",
  ]);
  expect(await world.outcomeOf(world.act((action) => recoveryJob(action, world.group())))).toBe("success");
  expect(world.group().status).toBe("active");
});

test.each([
  ["replaces instances without disks first", WEB, { fewest: 3, most: 4 }, 0],
  ["keeps disks", STORE, { fewest: 2, most: 3 }, 3],
])("a restart %s", async (_name, more, extremes, keptCount) => {
  const world = await started(more);
  const [before, processes, seen] = [uuidsOf(world), [...world.processes.values()], extremesOf(world)];
  expect(await world.outcomeOf(world.act((action) => restartJob(action, world.group())))).toBe("success");
  expect([seen, uuidsOf(world).filter((uuid) => before.includes(uuid)).length]).toEqual([
    extremes,
    keptCount,
  ]);
  expect([...world.processes.values()].filter((one) => processes.includes(one))).toEqual([]);
});

test("a single instance without a load balancer never runs twice", async () => {
  const world = await started({ size: 1 });
  const job = world.apply({ web: spec("two", { size: 1 }) });
  await world.until(() => {
    expect(world.processes.size).toBeLessThanOrEqual(1);
    return world.state.jobs.get(job ?? -1)?.status === "success";
  });
});

test.each([[{}], [STORE]])(
  "a group with %o that fills its hosts is updated, one batch short",
  async (more) => {
    const big = { ...more, memory: "600M" };
    const world = await started(big, { memory: 1000 });
    const seen = extremesOf(world);
    expect(await world.outcomeOf(world.apply({ web: spec("two", big) }))).toBe("success");
    expect([releasesOf(world), seen]).toEqual([Array(3).fill("two"), { fewest: 2, most: 3 }]);
    expect(() => world.apply({ web: spec("two", { ...big, memory: "2G" }) })).toThrow(/enough memory/);
    expect(
      await world.outcomeOf(world.act((action) => resizeJob(world.view, action, world.group(), 4))),
    ).toMatch(/enough memory/);
  },
);

test("instances with one fixed port get a host each, and keep it in an update", async () => {
  const fixed = (release: string, size: number) => ({
    image: "web",
    size,
    params: { release, port: "8000" },
  });
  const world = new GroupWorld(1, { hosts: 3 });
  await world.outcomeOf(world.apply({ web: fixed("one", 2), blog: fixed("one", 1) }));
  const before = hostsOf(world);
  expect([...before, ...hostsOf(world, "blog")].toSorted()).toEqual(world.peers);
  expect([await world.outcomeOf(world.apply({ web: fixed("two", 2) })), hostsOf(world)]).toEqual([
    "success",
    before,
  ]);
  expect(() => world.apply({ blog: fixed("one", 2) })).toThrow(/another instance on port 8000/);
});

test("a group spreads again when a host returns, but an instance stays where a user has moved it", async () => {
  const world = await started(WEB);
  world.down.set("peer-3", world.nowMs);
  await world.until(
    () =>
      !hostsOf(world).includes("peer-3") && !hostsOf(world).includes("") && world.group().status === "active",
  );
  await world.run(10_000);
  const seen = extremesOf(world);
  world.down.clear();
  await world.until(() => hostsOf(world).join() === world.peers.join());
  const { uuid = "" } = world.instances().find(({ host }) => host === "peer-1") ?? {};
  const { steps } = planOnLeader({ what: "move_instance", instance: uuid, where: { host: "peer-2" } });
  expect(await world.outcomeOf(world.submit({ ops: [{ name: "MOVE", params: {}, steps }] }))).toBe("success");
  await world.run(120_000);
  expect([world.state.instances.get(uuid)?.host, seen]).toEqual(["peer-2", { fewest: 3, most: 4 }]);
});

test("a group with 90 KB of variables is created, updated and rolled back", async () => {
  const env = Object.fromEntries(Array.from({ length: 45 }, (_, i) => [`OSP_V${i}`, "x".repeat(2000)]));
  const world = await started({ env });
  expect(await world.outcomeOf(world.apply({ web: spec("two", { env }) }))).toBe("success");
  expect(
    await world.outcomeOf(world.act((action) => rollbackJob(world.view, action, world.group(), "a"))),
  ).toBe("success");
});

test("Senlin's scale-out changes a native group's size", async () => {
  const world = await started(WEB);
  const order = { what: "scale", event: "CLUSTER_SCALE_IN", count: 1 } as const;
  expect(
    await world.outcomeOf(world.act((action) => orderJobSpec(action, clusterSubject(world.group()), order))),
  ).toBe("success");
  await world.run(60_000);
  expect([world.group().desired, world.instances().length]).toEqual([2, 2]);
});

test("a restart discards no disk of an instance that a canceled rollout has left on another release", async () => {
  const world = await started(STORE);
  const job = world.apply({ web: spec("two", STORE) });
  await world.until(() => releasesOf(world).includes("two"));
  world.log.must({ type: "job.cancel", id: job ?? -1 });
  await world.run(30_000);
  const before = uuidsOf(world);
  expect(await world.outcomeOf(world.act((action) => restartJob(action, world.group())))).toBe("success");
  expect(uuidsOf(world)).toEqual(before);
});

test.runIf(IS_EXTENDED)(
  "a group of the largest size is created and updated",
  async () => {
    const large = { size: SCALING_GROUP_NODES_MAX, memory: "1M" };
    const world = await started(large, { hosts: 10 });
    expect(await world.outcomeOf(world.apply({ web: spec("two", large) }))).toBe("success");
    expect(releasesOf(world)).toEqual(Array(large.size).fill("two"));
  },
  600_000,
);

test("a `recover` that has failed discards no disk when the host returns", async () => {
  const world = await started({ ...STORE, memory: "600M" }, { memory: 1000 });
  const before = uuidsOf(world);
  world.down.set("peer-3", world.nowMs);
  await world.until(() => world.group().status === "warning");
  expect(await world.outcomeOf(world.act((action) => recoveryJob(action, world.group())))).toMatch(
    /enough memory/,
  );
  world.down.clear();
  await world.run(60_000);
  expect([uuidsOf(world), world.group().status]).toEqual([before, "active"]);
});

test("a check that is a map belongs to its release", async () => {
  const world = new GroupWorld(1);
  const web = (release: string, health: object) => ({
    web: { image: "web", size: 2, params: { release }, health },
  });
  const first = { tcp: true, retries: 5 };
  expect(await world.outcomeOf(world.apply(web("one", first)))).toBe("success");
  expect(await world.outcomeOf(world.apply(web("one", { path: "/wrong", retries: 5 })))).toContain(
    "rolled back",
  );
  expect(await world.outcomeOf(world.apply(web("deaf", { path: "/up", retries: 5 })))).toContain(
    "rolled back",
  );
  expect([world.group().desiredState?.health, world.apply(web("one", { retries: 5, tcp: true }))]).toEqual([
    first,
    null,
  ]);
});
