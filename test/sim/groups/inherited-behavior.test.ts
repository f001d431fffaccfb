import { expect, test } from "vitest";

import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { inheritedBehaviorIssues } from "#shared/issues/inherited-behavior.ts";
import { recoveryJob } from "#shared/manifest/group-jobs.ts";
import { exportManifest } from "#shared/manifest/manifest.ts";
import { describeScalingGroup, patchedScalingGroup } from "#shared/manifest/scaling-group-spec.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { behaviorOf, DEFAULT_BEHAVIOR, SCRIPTED_BEHAVIOR } from "#shared/registry/queries/group-behavior.ts";
import { GroupWorld } from "./group-world.ts";

// A scaling group from rules level 4 keeps its behavior until its spec says otherwise.

/** Longer than healing and spreading wait. */
const SETTLING_MS = 120_000;
const WEB = { port: 8080, health: "/health" };
const HEAL = {
  policies: {
    heal: {
      type: "senlin.policy.health",
      version: "1.1",
      properties: {
        detection: { detection_modes: [{ type: "NODE_STATUS_POLLING" }], node_update_timeout: 0 },
        recovery: { actions: [{ name: "RECREATE" }] },
      },
    },
  },
};
const spec = (release: string, more: object = {}) => ({
  image: "web",
  size: 2,
  params: { release },
  ...more,
});
const namesOf = (world: GroupWorld) => world.instances().map(({ name }) => name);
const runsOf = (world: GroupWorld) => [...world.processes].map(([uuid, { upMs }]) => `${uuid} ${upMs}`);
const adviceOf = (world: GroupWorld) => inheritedBehaviorIssues(world.state).map(({ command }) => command);

async function applied(world: GroupWorld, web: object): Promise<GroupWorld> {
  expect(await world.outcomeOf(world.apply({ web }))).toBe("success");
  return world;
}

const atLevel4 = (web: object) => applied(new GroupWorld(1, { hosts: 3 }), web);

async function upgrade(world: GroupWorld): Promise<GroupWorld> {
  for (const to of [5, 6]) {
    await world.run(SETTLING_MS);
  }
  return world;
}

/** Returns the most processes that run at a time until a job ends. */
async function peakDuring(world: GroupWorld, job: number | null): Promise<number> {
  let peak = 0;
  world.watch = () => () => void (peak = Math.max(peak, world.processes.size));
  expect(await world.outcomeOf(job)).toBe("success");
  return peak;
}

test("finished workers stay finished, until the group gets `restart: always`", async () => {
  const world = await atLevel4(spec("brief"));
  await world.run(10_000);
  const finished = runsOf(world);
  await upgrade(world);
  expect([behaviorOf(world.group()), runsOf(world)]).toEqual([SCRIPTED_BEHAVIOR, finished]);
  await applied(world, spec("brief", { restart: "always" }));
  expect(runsOf(world).filter((run) => finished.includes(run))).toEqual([]);
});

test("a release of workers that finish at once succeeds, and runs each once", async () => {
  const world = await upgrade(await atLevel4(spec("brief")));
  await applied(world, spec("brief too"));
  const finished = runsOf(world);
  await world.run(SETTLING_MS);
  expect([finished.length, runsOf(world)]).toEqual([2, finished]);
});

test("a release of a service that exits with 0 is rolled back", async () => {
  const world = await upgrade(await atLevel4(spec("one", WEB)));
  expect(await world.outcomeOf(world.apply({ web: spec("brief", WEB) }))).toContain("rolled back");
});

test.each([
  ["without", WEB],
  ["with", { ...WEB, ...HEAL }],
])(
  "an unhealthy instance stays, %s a health policy, until the group gets `auto_replace`",
  async (_with, more) => {
    const world = await atLevel4(spec("one", more));
    for (const process of world.processes.values().take(1)) process.isHung = true;
    const before = runsOf(world);
    await upgrade(world);
    expect([world.group().status, runsOf(world)]).toEqual(["warning", before]);
    await applied(world, spec("one", { ...more, auto_replace: true }));
    expect(namesOf(world)).toContain("web-3");
  },
);

test("an instance that keeps crashing is restarted, and not replaced", async () => {
  const world = await atLevel4(spec("crash"));
  const before = world.instances().map(({ uuid }) => uuid);
  await upgrade(world);
  expect(world.instances().map(({ uuid }) => uuid)).toEqual(before);
});

test("a health policy still recovers a finished instance", async () => {
  const world = await upgrade(await atLevel4(spec("brief", HEAL)));
  const before = namesOf(world);
  await world.until(() => namesOf(world).some((name) => !before.includes(name)));
  expect(world.group().desiredState?.inherited).toContain("restart");
});

test("the instance of a hung host is fenced, keeps its name, and is not replaced when the host returns", async () => {
  const world = await upgrade(await atLevel4(spec("one", { ...WEB, size: 3, max: 3 })));
  const [before, host] = [namesOf(world), world.instances()[0]?.host ?? ""];
  world.down.set(host, world.nowMs);
  world.cutOff.add(host);
  await world.run(SETTLING_MS);
  expect(
    world.processes
      .values()
      .filter((one) => one.host !== host)
      .toArray(),
  ).toHaveLength(3);
  world.down.clear();
  await world.run(SETTLING_MS);
  expect([namesOf(world), world.processes.size]).toEqual([before, 3]);
});

test.each([
  ["without a load balancer stops an instance first", {}, 2],
  ["with a load balancer starts one more", WEB, 3],
])("in a release or a move, a group %s", async (_what, more, peak) => {
  const world = await upgrade(await atLevel4(spec("one", more)));
  expect(await peakDuring(world, world.apply({ web: spec("two", more) }))).toBe(peak);
  const instance = world.instances()[0]?.uuid ?? "";
  const { steps } = planOnLeader({ what: "move_instance", instance, where: { elsewhere: true } });
  const move = world.submit({ ops: [{ name: "MOVE", params: {}, steps }] });
  expect(await peakDuring(world, move)).toBe(peak);
});

test("a group that lacks an instance gets it only from `recover`, and is adopted then", async () => {
  const world = await atLevel4(spec("one"));
  world.log.must({ type: "elasticcluster.set", id: world.group().id, desired_capacity: 3 });
  await upgrade(world);
  expect([nodesOfCluster(world.state, world.group().id).length, adviceOf(world)]).toEqual([2, []]);
  expect(await world.outcomeOf(world.act((action) => recoveryJob(action, world.group())))).toBe("success");
  await world.run(5000);
  expect([world.processes.size, adviceOf(world).length]).toEqual([3, 1]);
});

test("only naming a field ends its inheritance, and then the advisory", async () => {
  const world = await upgrade(await atLevel4(spec("one")));
  expect(world.apply({ web: spec("one") })).toBeNull();
  await applied(world, spec("two"));
  await applied(world, patchedScalingGroup(describeScalingGroup(world.view, world.group()), { size: 3 }));
  expect([behaviorOf(world.group()), adviceOf(world)]).toEqual([
    SCRIPTED_BEHAVIOR,
    ["muster scaling-groups update web --no-exclusive --restart always --auto-replace"],
  ]);

  const named = spec("two", { size: 3, exclusive: true, restart: "always" });
  expect(world.plan({ web: named }).changes[0]?.fields).toEqual([
    { field: "exclusive", from: "true (inherited)", to: true },
    { field: "restart", from: "on-failure (inherited)", to: "always" },
  ]);
  await applied(world, named);
  expect(adviceOf(world)).toEqual(["muster scaling-groups update web --auto-replace"]);
  await applied(world, { ...named, auto_replace: false });
  expect([behaviorOf(world.group()), adviceOf(world)]).toEqual([
    { ...SCRIPTED_BEHAVIOR, restart: "always" },
    [],
  ]);
  await applied(world, spec("two", { size: 3 }));
  expect(behaviorOf(world.group())).toEqual(DEFAULT_BEHAVIOR);
});

test("an export spells out the inherited values, and applying it changes nothing", async () => {
  const world = await upgrade(await atLevel4(spec("one")));
  const exported = (namesOrigin: boolean) =>
    exportManifest(world.view, { namesOrigin, showsSecrets: true, openLogins: () => expect.unreachable() })
      .manifest as {
      scaling_groups: { web: object };
      exported_from: { name: string; id: string };
    };
  const { scaling_groups: groups, exported_from: origin } = exported(true);
  expect(groups.web).toMatchObject({ ...SCRIPTED_BEHAVIOR, update: { surge: false } });
  expect(world.plan(groups, { origin }).changes).toEqual([]);
  expect(Object.keys(exported(false).scaling_groups.web)).not.toContain("restart");
  const rebuilt = await applied(new GroupWorld(1), groups.web);
  expect(behaviorOf(rebuilt.group())).toEqual(SCRIPTED_BEHAVIOR);
});

test("a group that 0.5.0 has adopted keeps the defaults", async () => {
  const world = await atLevel4(spec("one"));
  world.log.must({ type: "scalinggroup.adopt", id: world.group().id });
  await world.run(SETTLING_MS);
  expect([behaviorOf(world.group()), adviceOf(world)]).toEqual([DEFAULT_BEHAVIOR, []]);
  expect(world.apply({ web: spec("one") })).toBeNull();
});
