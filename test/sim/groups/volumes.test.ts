import { expect, test } from "vitest";

import { recoveryJob, rollbackJob } from "#shared/manifest/group-jobs.ts";
import { GroupWorld } from "./group-world.ts";
import { backupIntervalOf } from "#shared/registry/queries/backup-intervals.ts";
import { expiredOfFormerInstance } from "#shared/instances/backup-plans.ts";
import type { InstanceBackup } from "#shared/model/instance-backups.ts";
import { newBackupId } from "#shared/registry/queries/backup-ids.ts";

// A scaling group's volumes outlast its releases.

const DATA = { "/data": "16M" };
const web = (release: string, volumes: object = DATA, more: object = {}) => ({
  web: { image: "box", size: 2, health: "/health", params: { release }, volumes, ...more },
});
const releasesOf = (world: GroupWorld) => world.instances().map(({ params }) => params["release"]);
const mountsOf = (world: GroupWorld) =>
  world.instances().map(({ disks }) => disks.map(({ mount, size }) => `${mount} ${size}`).join());
/** What identifies the data in `/data`. */
const dataOf = (world: GroupWorld) =>
  world.instances().map(({ uuid, host, made, disks }) => {
    return { uuid, host, made, disk: disks.find(({ mount }) => mount === "/data")?.uuid };
  });

async function started(volumes: object = DATA, more: object = {}): Promise<GroupWorld> {
  const world = new GroupWorld(1, { hosts: 3 });
  expect(await world.outcomeOf(world.apply(web("one", volumes, more)))).toBe("success");
  return world;
}

test("a release and its rollback keep the volumes, and need no force", async () => {
  const world = await started(DATA, { env: { OSP_OLD: "1" } });
  const before = dataOf(world);
  const next = web("two", { "/data": "32M", "/cache": "16M" });
  expect([...world.plan(next).losses.values()].map(({ of }) => of)).toEqual(["uptime", "uptime"]);
  expect(await world.outcomeOf(world.apply(next))).toBe("success");
  expect([releasesOf(world), dataOf(world)]).toEqual([["two", "two"], before]);
  expect(world.instances().map(({ env }) => env)).toEqual([{}, {}]);

  const rollback = world.act((action) => rollbackJob(world.view, action, world.group(), "a"));
  expect(await world.outcomeOf(rollback)).toBe("success");
  expect([releasesOf(world), dataOf(world)]).toEqual([["one", "one"], before]);
  expect(mountsOf(world)).toEqual(Array(2).fill("/cache 16,/data 32"));
});

test.each(["crash", "deaf"])("the release %s is rolled back onto the same volumes", async (release) => {
  const world = await started();
  const before = dataOf(world);
  const update = world.apply(web(release, { ...DATA, "/new": "16M" }), { prunes: true });
  expect(await world.outcomeOf(update)).toMatch(/^The update failed and was rolled back/);
  expect([releasesOf(world), dataOf(world)]).toEqual([["one", "one"], before]);
  expect(mountsOf(world)).toContain("/data 16,/new 16");
});

test("a volume is deleted only with --prune, as a reported loss", async () => {
  const world = await started({ ...DATA, "/old": "16M" });
  const before = dataOf(world);
  expect(await world.outcomeOf(world.apply(web("two")))).toBe("success");
  expect(mountsOf(world)).toEqual(Array(2).fill("/data 16,/old 16"));
  const losses = [...world.plan(web("two"), { prunes: true }).losses.values()].map(({ text }) => text);
  expect(losses).toContainEqual(expect.stringMatching(/^Volume \/old of instance web-1 .* is deleted/));
  expect(await world.outcomeOf(world.apply(web("two"), { prunes: true }))).toBe("success");
  expect([mountsOf(world), dataOf(world)]).toEqual([Array(2).fill("/data 16"), before]);
});

test("a release that fits only on another host fails, instead of leaving a volume behind", async () => {
  const world = await started(DATA, { size: 1 });
  const before = dataOf(world);
  const [host] = before.map((one) => world.state.members.get(one.host ?? ""));
  if (host !== undefined) world.state.members.set(host.peer, { ...host, outOfService: "drained" });
  expect(() => world.plan(web("two", DATA, { size: 1 }))).toThrow("drained");
});

test("recover keeps the volumes of a host that responds, and replaces those of a lost one", async () => {
  const world = await started();
  const [kept, lost] = dataOf(world);
  world.log.must({ type: "instance.stop", uuid: kept?.uuid ?? "" });
  world.down.set(lost?.host ?? "", world.nowMs);
  await world.run(90_000);
  expect(await world.outcomeOf(world.act((action) => recoveryJob(action, world.group())))).toBe("success");
  expect(dataOf(world)).toContainEqual(kept);
  expect(dataOf(world).map(({ host }) => host)).not.toContain(lost?.host);
});

const intervalsOf = (world: GroupWorld) => world.instances().map((one) => backupIntervalOf(one));

test("a change of backup_interval_h alone replaces and restarts no instance, even with a root disk", async () => {
  const disks = ["64M"];
  const world = await started(DATA, { disks });
  const runsOf = () =>
    world
      .instances()
      .map(({ uuid, installed, started, restarted }) => ({ uuid, installed, started, restarted }));
  const before = runsOf();
  expect(intervalsOf(world)).toEqual([24, 24]);
  for (const [given, hours] of [
    [{ backup_interval_h: 6 }, 6],
    [{ backup_interval_h: 0 }, 0],
    [{}, 24],
  ] as const) {
    const next = web("one", DATA, { disks, ...given });
    expect([...world.plan(next).losses.values()]).toEqual([]);
    expect(await world.outcomeOf(world.apply(next))).toBe("success");
    expect([intervalsOf(world), runsOf()]).toEqual([[hours, hours], before]);
  }
  const rollback = world.act((action) => rollbackJob(world.view, action, world.group(), "a"));
  expect(await world.outcomeOf(rollback)).toBe("success");
  expect([intervalsOf(world), runsOf()]).toEqual([[0, 0], before]);
});

test("a release gives its backup_interval_h to the instances that keep their volumes", async () => {
  const world = await started(DATA, { backup_interval_h: 0 });
  expect(await world.outcomeOf(world.apply(web("two", DATA, { backup_interval_h: 2 })))).toBe("success");
  expect(intervalsOf(world)).toEqual([2, 2]);
  expect(await world.outcomeOf(world.apply(web("three")))).toBe("success");
  expect(intervalsOf(world)).toEqual([24, 24]);
});

test("all scheduled backups of an instance expire once its group has removed it, but not those of a deleted group", async () => {
  const world = await started();
  const { registry } = world.view;
  const seriesOf = (instance: string, group: string) =>
    [1000, 3000].map((at) => {
      const id = newBackupId(registry, { at, host: "h", node: "web" }, new Set());
      return { id, at, host: "h", instance, group } as InstanceBackup;
    });
  const expired = (series: readonly InstanceBackup[], beforeMs = 5000) =>
    expiredOfFormerInstance(registry, series, beforeMs).length;
  const { id } = world.group();
  expect([expired(seriesOf("gone", id)), expired(seriesOf("gone", id), 2000)]).toEqual([2, 1]);
  expect(expired(seriesOf(world.instances()[0]?.uuid ?? "gone", id))).toBe(0);
  expect(expired(seriesOf("gone", "deleted"))).toBe(0);
});
