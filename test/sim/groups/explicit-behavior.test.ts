import { expect, test } from "vitest";

import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { behaviorOf, SCRIPTED_BEHAVIOR } from "#shared/registry/queries/group-behavior.ts";
import { GroupWorld } from "./group-world.ts";

// A scaling group with `exclusive: true`, `restart: on-failure` and `auto_replace: false`.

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
  ...SCRIPTED_BEHAVIOR,
  ...more,
});
const namesOf = (world: GroupWorld) => world.instances().map(({ name }) => name);
const runsOf = (world: GroupWorld) => [...world.processes].map(([uuid, { upMs }]) => `${uuid} ${upMs}`);

async function applied(world: GroupWorld, web: object): Promise<GroupWorld> {
  expect(await world.outcomeOf(world.apply({ web }))).toBe("success");
  return world;
}

const started = (web: object) => applied(new GroupWorld(1, { hosts: 3 }), web);

async function settled(world: GroupWorld): Promise<GroupWorld> {
  await world.run(SETTLING_MS);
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
  const world = await started(spec("brief"));
  await world.run(10_000);
  const finished = runsOf(world);
  await settled(world);
  expect([behaviorOf(world.group()), runsOf(world)]).toEqual([SCRIPTED_BEHAVIOR, finished]);
  await applied(world, spec("brief", { restart: "always" }));
  expect(runsOf(world).filter((run) => finished.includes(run))).toEqual([]);
});

test("a release of workers that finish at once succeeds, and runs each once", async () => {
  const world = await settled(await started(spec("brief")));
  await applied(world, spec("brief too"));
  const finished = runsOf(world);
  await world.run(SETTLING_MS);
  expect([finished.length, runsOf(world)]).toEqual([2, finished]);
});

test("a release of a service that exits with 0 is rolled back", async () => {
  const world = await settled(await started(spec("one", WEB)));
  expect(await world.outcomeOf(world.apply({ web: spec("brief", WEB) }))).toContain("rolled back");
});

test.each([
  ["without", WEB],
  ["with", { ...WEB, ...HEAL }],
])(
  "an unhealthy instance stays, %s a health policy, until the group gets `auto_replace`",
  async (_with, more) => {
    const world = await started(spec("one", more));
    for (const process of world.processes.values().take(1)) process.isHung = true;
    const before = runsOf(world);
    await settled(world);
    expect([world.group().status, runsOf(world)]).toEqual(["warning", before]);
    await applied(world, spec("one", { ...more, auto_replace: true }));
    expect(namesOf(world)).toContain("web-3");
  },
);

test("an instance that keeps crashing is restarted, and not replaced", async () => {
  const world = new GroupWorld(1, { hosts: 3 });
  expect(await world.outcomeOf(world.apply({ web: spec("crash") }))).toContain("exited with code 1");
  const before = world.instances().map(({ uuid }) => uuid);
  await settled(world);
  expect(world.instances().map(({ uuid }) => uuid)).toEqual(before);
});

test("a health policy still recovers a finished instance", async () => {
  const world = await settled(await started(spec("brief", HEAL)));
  const before = namesOf(world);
  await world.until(() => namesOf(world).some((name) => !before.includes(name)));
  expect(behaviorOf(world.group()).restart).toBe("on-failure");
});

test("the instance of a hung host is fenced, keeps its name, and is not replaced when the host returns", async () => {
  const world = await settled(await started(spec("one", { ...WEB, size: 3, max: 3 })));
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
  ["without `surge` stops an instance first", { update: { surge: false } }, 2],
  ["with a load balancer starts one more", WEB, 3],
])("in a release or a move, a group %s", async (_what, more, peak) => {
  const world = await settled(await started(spec("one", more)));
  expect(await peakDuring(world, world.apply({ web: spec("two", more) }))).toBe(peak);
  const instance = world.instances()[0]?.uuid ?? "";
  const { steps } = planOnLeader({ what: "move_instance", instance, where: { elsewhere: true } });
  const move = world.submit({ ops: [{ name: "MOVE", params: {}, steps }] });
  expect(await peakDuring(world, move)).toBe(peak);
});
