import { expect, test } from "vitest";

import { backendsOf } from "#shared/scaling-groups/balancer-backends.ts";
import { GroupWorld } from "./group-world.ts";

// A new release is on probation for `min_healthy_s`, but its requests wait for that only if another instance serves them.

const MIN_HEALTHY_MS = 30_000;

/** Rolls out a release. Returns the job's outcome and duration, the time without a backend, and when the release first served. */
async function release(name: string, fields: object, update: object) {
  const world = new GroupWorld(1, { hosts: 3, requestMs: 0 });
  const web = (text: string) => ({
    web: {
      image: "box",
      port: 8080,
      health: "/up",
      params: { release: text },
      update: { min_healthy_s: MIN_HEALTHY_MS / 1000, ...update },
      ...fields,
    },
  });
  expect(await world.outcomeOf(world.apply(web("one")))).toBe("success");
  const [job, startMs] = [world.apply(web(name)), world.nowMs];
  let [downMs, servedAfterMs, lastMs] = [0, Infinity, startMs];
  await world.until(() => {
    if (backendsOf(world.view, world.group()).length === 0) downMs += world.nowMs - lastMs;
    lastMs = world.nowMs;
    const serves = [...world.state.groupNodes.values()].some(
      ({ status, instance }) =>
        status === "active" && world.state.instances.get(instance)?.params["release"] === name,
    );
    if (serves) servedAfterMs = Math.min(servedAfterMs, world.nowMs - startMs);
    return world.state.jobs.get(job ?? 0)?.endedAt !== null;
  });
  const releases = world.instances().map(({ params }) => params["release"]);
  return {
    outcome: await world.outcomeOf(job),
    tookMs: world.nowMs - startMs,
    downMs,
    servedAfterMs,
    releases,
  };
}

const STOPPING_FIRST: readonly [object, object][] = [
  [{}, { surge: false }],
  [{ volumes: { "/data": "16M" } }, {}],
  [{ size: 2 }, { surge: false, batch: 2 }],
];

test.each(STOPPING_FIRST)(
  "with %j and %j, the release serves at once, and is still on probation",
  async (fields, update) => {
    const { outcome, tookMs, downMs, servedAfterMs } = await release("two", fields, update);
    expect(outcome).toBe("success");
    expect(downMs).toBeLessThan(MIN_HEALTHY_MS / 2);
    expect(tookMs - servedAfterMs).toBeGreaterThan(MIN_HEALTHY_MS - 2000);
  },
);

test.each(STOPPING_FIRST)(
  "with %j and %j, a release that crashes after it has served is rolled back",
  async (fields, update) => {
    const { outcome, servedAfterMs, releases } = await release("crash", fields, update);
    expect(servedAfterMs).toBeLessThan(MIN_HEALTHY_MS);
    expect(outcome).toMatch(/^The update failed and was rolled back/);
    expect(new Set(releases)).toEqual(new Set(["one"]));
  },
);

test("beside an old instance, a release gets requests only once it is proven, and waits only once", async () => {
  const { tookMs, downMs, servedAfterMs } = await release("two", {}, {});
  expect([downMs, servedAfterMs >= MIN_HEALTHY_MS, tookMs < 1.5 * MIN_HEALTHY_MS]).toEqual([0, true, true]);
});
