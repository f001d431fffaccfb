import { expect, test } from "vitest";

import { describeReleaseChanges } from "#shared/contract/release-words.ts";
import { clusterSubject, orderJobSpec } from "#shared/scaling-groups/action-job-specs.ts";
import { resizeJob, restartJob, restoreJob, rollbackJob } from "#shared/manifest/group-jobs.ts";
import { describeReleases } from "#shared/manifest/release-history.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { RELEASES_MAX } from "#shared/registry/limits.ts";
import { GroupWorld } from "./group-world.ts";

const spec = (release: string, more: object = {}) => ({
  web: { image: "web", size: 2, port: 8080, health: "/health", params: { release }, ...more },
});
const releases = (world: GroupWorld) => describeReleases(world.view, world.group());
const history = (world: GroupWorld) =>
  releases(world)
    .toReversed()
    .map((one) => `${one.number} ${one.status}: ${describeReleaseChanges(one).join(", ")}`);
const running = (world: GroupWorld) => world.instances().map(({ params }) => params["release"]);
const restore = (world: GroupWorld, to: number) =>
  world.act((action) => restoreJob(world.view, action, world.group(), { by: "a", to }));
const rollBack = (world: GroupWorld) =>
  world.act((action) => rollbackJob(world.view, action, world.group(), "a"));

async function released(world: GroupWorld, ...names: string[]): Promise<GroupWorld> {
  for (const name of names) expect(await world.outcomeOf(world.apply(spec(name)))).toBe("success");
  return world;
}

test("the history says who changed what, and how it ended; a resize is no release", async () => {
  const world = await released(new GroupWorld(1), "one", "two");
  await world.outcomeOf(world.act((action) => resizeJob(world.view, action, world.group(), 3)));
  const job = world.apply(spec("deaf", { size: 3 }));
  await world.until(() => world.instances().length > 3);
  expect(releases(world)[0]).toMatchObject({ number: 3, status: "rolling_out", ended_at_ms: null });
  const { name, uuid } = world.instances().at(-1) ?? {};
  expect(await world.outcomeOf(job)).toContain("rolled back");
  expect(releases(world)[0]).toMatchObject({
    by: "a",
    job,
    failure: expect.stringContaining("health"),
    failed_instance: { name, uuid, host: expect.any(String) },
  });
  await world.outcomeOf(world.act((action) => restartJob(action, world.group())));
  expect(history(world)).toEqual([
    "1 superseded: first release",
    "2 superseded: params.release: changed",
    "3 failed: params.release: changed",
    "4 live: restart",
  ]);
});

test("a rollback takes any release with its health check, and a plain one still undoes the last change", async () => {
  const world = await released(new GroupWorld(2), "one", "two");
  await world.outcomeOf(world.apply(spec("three", { health: "/other" })));
  expect(await world.outcomeOf(restore(world, 1))).toBe("success");
  expect([running(world), world.group().desiredState?.health]).toEqual([["one", "one"], "/health"]);
  expect(await world.outcomeOf(rollBack(world))).toBe("success");
  expect(running(world)).toEqual(["three", "three"]);
  expect(history(world).slice(2)).toEqual([
    "3 rolled_back: params.release: changed, health: /health -> /other",
    "4 rolled_back: rollback to 1, params.release: changed, health: /other -> /health",
    "5 live: rollback to 3, params.release: changed, health: /health -> /other",
  ]);
});

test("a rollback to the live release replaces nothing", async () => {
  const world = await released(new GroupWorld(3), "one");
  const before = world.instances();
  expect(await world.outcomeOf(restore(world, 1))).toBe("success");
  expect([world.instances(), history(world)]).toEqual([before, ["1 live: first release"]]);
});

test("a rollout ends as superseded, rolled back or canceled, and one that is asked for twice is listed once", async () => {
  const world = await released(new GroupWorld(4), "one");
  for (const name of ["deaf-a", "deaf-b", "deaf-b"]) {
    world.apply(spec(name));
    await world.run(5000);
  }
  await world.outcomeOf(rollBack(world));
  const id = world.apply(spec("deaf-c")) ?? 0;
  await world.run(5000);
  world.log.must({ type: "job.cancel", id });
  await world.run(5000);
  expect(releases(world).map(({ status }) => status)).toEqual([
    "canceled",
    "live",
    "rolled_back",
    "superseded",
    "superseded",
  ]);
});

test("a first release that recovers after it has failed becomes live", async () => {
  const world = new GroupWorld(5);
  world.brokenReleases.add("one");
  await world.outcomeOf(world.apply(spec("one")));
  expect(history(world)).toEqual(["1 failed: first release"]);
  world.brokenReleases.clear();
  await world.until(() => world.group().desiredState?.stable !== null);
  expect(releases(world)).toMatchObject([{ status: "live", failure: null }]);
});

test("the history is bounded, keeps the live release, and goes with its group", async () => {
  const world = await released(new GroupWorld(6), "one");
  for (let n = 0; n < RELEASES_MAX + 1; n += 1) await world.outcomeOf(world.apply(spec(`crash-${n}`)));
  expect(releases(world).map(({ number }) => number)).toEqual([12, 11, 10, 9, 8, 7, 6, 5, 4, 1]);
  expect(() => restore(world, 2)).toThrow("release 2 of scaling group web is not in its history");
  const order = { what: "delete", isForced: false } as const;
  await world.outcomeOf(world.act((action) => orderJobSpec(action, clusterSubject(world.group()), order)));
  expect([world.state.releases.size, invariantViolations(world.state)]).toEqual([0, []]);
});

test("large specs shorten the history", async () => {
  const world = new GroupWorld(7);
  const env = { TEXT: "x".repeat(3000) };
  const others = Array.from({ length: 600 }, (_, n) => [`idle-${n}`, { image: "web", size: 0 }]);
  await world.outcomeOf(world.apply(Object.fromEntries(others)));
  for (const name of "abcdef") await world.outcomeOf(world.apply(spec(name, { env, size: 0 })));
  expect(releases(world).map(({ number }) => number)).toEqual([6, 5, 4, 3]);
});

test("secrets in variables are masked, and a release that needs a deleted secret says so", async () => {
  const world = new GroupWorld(8);
  world.state.secrets.set("key", { name: "key", ciphertext: "x", by: "a", changedAt: world.state.at });
  await world.outcomeOf(
    world.apply(spec("one", { env: { OSP_KEY: { secret: "key" }, OSP_PASSWORD: "hunter2" } })),
  );
  await world.outcomeOf(world.apply(spec("one", { env: { OSP_PASSWORD: "hunter3" } })));
  expect(JSON.stringify(releases(world))).not.toContain("hunter");
  expect(history(world)[1]).toContain("env.OSP_PASSWORD: changed");
  world.state.secrets.delete("key");
  expect(releases(world).map((one) => one.not_restorable)).toEqual([
    null,
    expect.stringContaining("secret key"),
  ]);
  expect(() => restore(world, 1)).toThrow("release 1 of scaling group web needs the secret key");
});
