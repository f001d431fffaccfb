import { expect, test } from "vitest";

import { policiesWith } from "#shared/contract/scaling-group-policies.ts";
import { whyNoFailover } from "#shared/instances/failover.ts";
import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { REBOOT_MS_MAX } from "#shared/lib/limits.ts";
import { recoveryJob } from "#shared/manifest/group-jobs.ts";
import type { ShutdownNotice } from "#shared/model/shutdown-notice.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { GroupWorld } from "./group-world.ts";

// What happens to a group's instances on a host that is cut off. The world fails if one is given to a second host.

const spec = (more: object = {}) => ({ web: { image: "web", size: 3, ...more } });
const namesOf = (world: GroupWorld) => world.instances().map(({ name }) => name);
const isWhole = (world: GroupWorld) => () =>
  world.group().status === "active" &&
  world.instances().every(({ host }) => host !== null && !world.down.has(host));

async function started(more: object = {}, options: ConstructorParameters<typeof GroupWorld>[1] = {}) {
  const world = new GroupWorld(1, options);
  expect(await world.outcomeOf(world.apply(spec(more)))).toBe("success");
  await world.run(5000);
  return world;
}

/** Cuts off the host of the group's first instance, and returns that instance. */
function cutOffFirst(world: GroupWorld): Instance & { readonly host: string } {
  const [{ host, ...first }] = world.instances() as [Instance];
  world.down.set(host ?? "", world.nowMs);
  world.cutOff.add(host ?? "");
  return { ...first, host: host ?? "" };
}

test("a member keeps running, is replaced by a new instance, and is deleted when its host returns", async () => {
  const world = await started();
  const { uuid } = cutOffFirst(world);
  await world.until(isWhole(world), 25_000);
  expect([namesOf(world), world.processes.has(uuid)]).toEqual([["web-2", "web-3", "web-4"], true]);
  world.down.clear();
  await world.until(() => !world.state.instances.has(uuid), 5000);
  expect(world.processes.size).toBe(3);
});

test.each([
  ["a group of one", { size: 1 }, {}],
  ["an exclusive group", { exclusive: true }, {}],
])("an instance of %s is fenced, and fails over", async (_name, more, options) => {
  const world = await started(more, options);
  const before = namesOf(world);
  cutOffFirst(world);
  await world.until(isWhole(world), 30_000);
  expect(namesOf(world)).toEqual(before);
});

test.each([[{ size: 1 }], [{ exclusive: true }]])("the change %o fences running instances", async (more) => {
  const world = await started();
  await world.outcomeOf(world.apply(spec(more)));
  await world.run(5000);
  const before = namesOf(world);
  cutOffFirst(world);
  await world.until(isWhole(world), 30_000);
  expect([namesOf(world), before[0]]).toEqual([before, expect.stringMatching(/^web-[123]$/)]);
});

test("an instance whose host has missed `exclusive` waits for it, or for `recover`", async () => {
  const world = await started();
  const { uuid } = cutOffFirst(world);
  await world.outcomeOf(world.apply(spec({ exclusive: true })));
  await world.run(120_000);
  const reason = whyNoFailover(world.state, world.state.instances.get(uuid) as Instance);
  expect([namesOf(world)[0], reason]).toEqual(["web-1", expect.stringContaining("has not confirmed")]);
  expect(await world.outcomeOf(world.act((action) => recoveryJob(action, world.group())))).toBe("success");
  expect(namesOf(world)).toEqual(["web-2", "web-3", "web-4"]);
});

test("an instance whose host has missed the end of `exclusive` still fails over", async () => {
  const world = await started({ exclusive: true });
  cutOffFirst(world);
  world.apply(spec());
  await world.until(isWhole(world), 30_000);
  expect(namesOf(world)).toEqual(["web-1", "web-2", "web-3"]);
});

test("healing replaces a fenced member only once its lease has ended", async () => {
  const world = await started({ exclusive: true, policies: policiesWith({}, { heal: true }) });
  await world.run(120_000);
  cutOffFirst(world);
  await world.run(19_000);
  expect(namesOf(world)).toEqual(["web-1", "web-2", "web-3"]);
  await world.until(isWhole(world), 60_000);
});

test("a member is kept through a short outage of its agent", async () => {
  const world = await started();
  cutOffFirst(world);
  await world.run(14_000);
  world.down.clear();
  await world.run(60_000);
  expect(namesOf(world)).toEqual(["web-1", "web-2", "web-3"]);
});

/** Shuts down the host of the group's first instance. */
function shutDownFirst(world: GroupWorld, notice: ShutdownNotice): void {
  const host = world.instances()[0]?.host ?? "";
  world.down.set(host, world.nowMs);
  world.notices.set(host, notice);
}

const HEALS = { policies: policiesWith({}, { heal: true }) };

test.each([
  ["a group", {}, {}],
  ["a group with a health policy", HEALS, {}],
  ["a group with a health policy and disks", { ...HEALS, disks: ["1G"] }, {}],
])("%s keeps its instances through a long reboot", async (_name, more, options) => {
  const world = await started(more, options);
  await world.run(120_000);
  const uuids = () => world.instances().map(({ uuid, installed }) => [uuid, installed]);
  const before = uuids();
  shutDownFirst(world, { isReboot: true });
  await world.run(REBOOT_MS_MAX - 20_000);
  world.down.clear();
  await world.run(90_000);
  expect([uuids(), isWhole(world)()]).toEqual([before, true]);
});

test.each([
  ["powers off", false, 25_000],
  ["does not return from its reboot", true, REBOOT_MS_MAX + 5000],
])("a member is replaced if its host %s", async (_name, isReboot, withinMs) => {
  const world = await started();
  shutDownFirst(world, { isReboot });
  await world.until(isWhole(world), withinMs);
  expect(namesOf(world)).toEqual(["web-2", "web-3", "web-4"]);
});

test("a group of one does not wait for a reboot", async () => {
  const world = await started({ size: 1 });
  shutDownFirst(world, { isReboot: true });
  await world.until(isWhole(world), 30_000);
});

test("without capacity for a successor, a member is not given up", async () => {
  const world = await started({ memory: "1G" }, { hosts: 3, memory: 1500 });
  cutOffFirst(world);
  await world.run(120_000);
  expect(namesOf(world)).toEqual(["web-1", "web-2", "web-3"]);
});

test("a member that does not fail over by itself is replaced by a move", async () => {
  const world = await started({ auto_balance: false });
  const { uuid } = cutOffFirst(world);
  await world.run(120_000);
  expect(namesOf(world)).toContain("web-1");
  const { steps } = planOnLeader({ what: "move_instance", instance: uuid, where: { elsewhere: true } });
  expect(await world.outcomeOf(world.submit({ ops: [{ name: "MOVE", params: {}, steps }] }))).toBe("success");
  await world.until(isWhole(world), 10_000);
  expect(namesOf(world)).toEqual(["web-2", "web-3", "web-4"]);
});

test("a member that is being moved is not started elsewhere unless its host has released it", async () => {
  const world = await started();
  const { uuid, host } = cutOffFirst(world);
  const next = world.peers.find((peer) => peer !== host) ?? "";
  world.log.must({ type: "instance.release", uuid, next });
  const { term } = world.state.instances.get(uuid) as Instance;
  expect(world.log.apply({ type: "instance.place", uuid, term, host: next }).result?.ok).toBe(false);
  await world.until(isWhole(world), 30_000);
  expect(namesOf(world)).toEqual(["web-2", "web-3", "web-4"]);
});

test.each([
  ["unfenced", {}, 3],
  ["fenced", { exclusive: true }, 3],
  // The health policy and the failover each have their own allowance.
  ["healed", { policies: policiesWith({}, { heal: true }) }, 6],
])("after a mass failure, %s instances are replaced slowly, until hosts return", async (_name, more, max) => {
  const world = await started({ size: 25, ...more }, { hosts: 5 });
  await world.run(60_000);
  const lost = world.peers.slice(2);
  const remaining = () => world.instances().filter(({ host }) => lost.includes(host ?? "")).length;
  for (const peer of lost) world.down.set(peer, world.nowMs);
  await world.until(() => remaining() < 15);
  await world.run(25_000);
  expect(15 - remaining()).toSatisfy((count: number) => count >= 3 && count <= max);
  world.down.delete("peer-3");
  await world.until(isWhole(world), 30_000);
});

test("all instances of one lost host are replaced at once", async () => {
  const world = await started({ size: 24 }, { hosts: 3 });
  cutOffFirst(world);
  await world.until(isWhole(world), 25_000);
});

test.each([0, 60_000])("removing the host after %i ms leaves no record of its member", async (afterMs) => {
  const world = await started();
  const { uuid, host } = cutOffFirst(world);
  await world.run(afterMs);
  world.log.must({ type: "member.remove", peer: host });
  await world.until(() => isWhole(world)() && !world.state.instances.has(uuid), 10_000);
  expect(namesOf(world)).toEqual(["web-2", "web-3", "web-4"]);
});
