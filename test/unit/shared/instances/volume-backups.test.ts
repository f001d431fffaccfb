import { beforeEach, describe, expect, test } from "vitest";

import { isVolumeBackupDue } from "#shared/instances/backup-plans.ts";
import type { InstancePlan } from "#shared/instances/job-steps.ts";
import { restoreInstance } from "#shared/instances/restore-plans.ts";
import { deleteVolume, restoreVolume } from "#shared/instances/volumes/backup-plans.ts";
import { volumeLosses } from "#shared/instances/volumes/volume-losses.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { backupsOfDeleted } from "#shared/registry/queries/deleted-subjects.ts";
import { newBackupId } from "#shared/registry/queries/backup-ids.ts";
import { hasLostDisks } from "#shared/registry/queries/instances.ts";
import { hasData, isRegistryBackupDue } from "#shared/registry/queries/registry-backups.ts";
import { isVolumeLost, namedVolumes, ownVolumesOf, volumeNamed } from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { makeHostView, withHosts } from "#test/support/instances/instance-builders.ts";
import { addUser, addVolume, makeVolume, type ReplicaSpec } from "#test/support/instances/volume-records.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

// Host A owns the volumes.

const [A, B, C] = ["peer-1", "peer-2", "peer-3"];
const HOUR = 3_600_000;
const BACKUP = { id: "b", from: C, size: 1024 };
const OWN = { disks: [{ uuid: "d", name: null, size: 1024, mount: "/own" }], disk_template: "file" as const };

let log: RegistryLog;
beforeEach(() => {
  log = withHosts(3);
});

const volume = (name = "data") => volumeNamed(log.state, name) ?? expect.unreachable();
const user = () => log.state.instances.get("i-1") ?? expect.unreachable();
const lostNames = () =>
  namedVolumes(log.state).flatMap((one) => (isVolumeLost(log.state, one) ? one.name : []));

function viewOf(...down: string[]) {
  const offer = { systems: [{ name: "web", kind: "container" as const }], forwardsPorts: true as const };
  const view = (peer: string) => ({
    ...makeHostView({ ...offer, containerVolumes: { reports: [] } }),
    liveness: down.includes(peer) || !log.state.members.has(peer) ? ("dead" as const) : ("alive" as const),
  });
  return { registry: log.state, membership: { view } };
}

const commandsOf = ({ steps }: InstancePlan) =>
  steps.flatMap((step) => (step.do === "commands" ? step.commands : []));

function summaryOf({ steps }: InstancePlan): string[] {
  return steps.flatMap((step) => {
    if (step.do === "commands") return step.commands.map(({ type }) => type);
    return step.do === "hosts" ? `${step.work} ${step.tasks[0]?.peer}` : JSON.stringify(step);
  });
}

test.each<[string, Partial<Volume>, number | null, boolean]>([
  ["that has none", {}, null, true],
  ["after 23 hours", {}, 23, false],
  ["after a day", {}, 24, true],
  ["after its own interval", { backupIntervalH: 1 }, 1, true],
  ["that needs none", { backupIntervalH: 0 }, null, false],
  ["that has no file system yet", { made: false }, null, false],
  ["that waits for its restore", { awaitsBackup: true }, null, false],
  ["that is moving", { next: B }, null, false],
])("whether a backup is due for a volume %s", (_name, fields, ageH, isDue) => {
  addVolume(log, "data");
  expect(
    isVolumeBackupDue(log.state, { ...volume(), ...fields }, ageH === null ? null : 0, (ageH ?? 0) * HOUR),
  ).toBe(isDue);
});

test("a new volume is data that the next registry backup must know of", () => {
  const last = { index: log.state.index, at: 0, bytes: 1 };
  addVolume(log, "data");
  const isDue = isRegistryBackupDue(log.state, last, { nowMs: 60_000, intervalMs: HOUR, gapMs: 60_000 });
  expect([hasData(log.state), isDue]).toEqual([true, true]);
});

describe("a deletion", () => {
  beforeEach(() => addVolume(log, "data"));

  test("follows a final backup, unless the volume needs none, or nothing is left of it", () => {
    expect(summaryOf(deleteVolume(viewOf(), volume()))).toEqual([`instances.snapshot ${A}`, "volume.delete"]);
    for (const fields of [{ backupIntervalH: 0 }, { awaitsBackup: true as const }, { host: "removed" }])
      expect(summaryOf(deleteVolume(viewOf(), { ...volume(), ...fields }))).toEqual(["volume.delete"]);
  });

  test("is refused while the owner is down, unless it skips that backup", () => {
    expect(summaryOf(deleteVolume(viewOf(A), volume()))).toEqual([expect.stringContaining("--no-backup")]);
    expect(summaryOf(deleteVolume(viewOf(A), volume(), { backup: false }))).toEqual(["volume.delete"]);
  });

  test("makes its backups leftovers", () => {
    const origin = { at: 0, host: "tnt1", node: "data" };
    const backups = [
      { ...origin, id: newBackupId(log.state, origin, new Set()), instance: "v-data" } as never,
    ];
    expect(backupsOfDeleted(log.state, backups).size).toBe(0);
    log.must({ type: "volume.delete", id: "v-data" });
    expect(backupsOfDeleted(log.state, backups).size).toBe(1);
  });
});

describe("a restore", () => {
  test("stays on the owner, and first grows a volume that is smaller than its backup", () => {
    addVolume(log, "data");
    addUser(log, 1, ["data"]);
    expect(summaryOf(restoreVolume(viewOf(), volume(), { ...BACKUP, size: 2048 }))).toEqual([
      "volume.change",
      `volumes.restore ${A}`,
      `instances.settle ${A}`,
    ]);
  });

  test.each<[ReplicaSpec | undefined, string[]]>([
    [undefined, ["data"]],
    [[B, "new"], ["data"]],
    [[B, "behind"], []],
  ])("is needed after the owner's removal only without a complete replica: %j", (replica, expected) => {
    addVolume(log, "data", replica && { replica });
    expect(lostNames()).toEqual([]);
    log.state.members.delete(A);
    expect(lostNames()).toEqual(expected);
  });

  test("on a new host leaves the set's other data lost, and bound to that host, until it is restored too", () => {
    for (const name of ["data", "other"]) addVolume(log, name);
    addUser(log, 1, ["data", "other"], OWN);
    log.state.members.delete(A);
    const plan = restoreVolume(viewOf(), volume(), BACKUP);
    const host = plan.host?.peer ?? "";
    expect(summaryOf(plan)).toEqual(["volume.abandon", `volumes.restore ${host}`]);
    for (const command of commandsOf(plan)) log.must(command);
    expect([lostNames(), invariantViolations(log.state)]).toEqual([["data", "other"], []]);
    log.must({ type: "volume.made", id: "v-data", host });
    expect([lostNames(), hasLostDisks(log.state, user())]).toEqual([["other"], true]);
    expect(user()).toMatchObject({ host, wanted: "down", awaitsBackup: "up" });
    expect(log.apply({ type: "volume.move", id: "v-data", to: host === B ? C : B })).toMatchObject({
      result: { ok: false },
    });
    expect(summaryOf(restoreVolume(viewOf(), volume("other"), BACKUP))).toEqual([`volumes.restore ${host}`]);
  });

  test("leaves an owner that is only down, unless that costs another volume its last copy", () => {
    for (const name of ["data", "other"]) addVolume(log, name);
    expect(summaryOf(restoreVolume(viewOf(A), volume(), BACKUP))[0]).toBe("volume.abandon");
    addUser(log, 1, ["data", "other"]);
    expect(summaryOf(restoreVolume(viewOf(A), volume(), BACKUP))).toEqual([
      expect.stringContaining("the only copy of the volume other"),
    ]);
  });

  test("keeps the complete replicas of the set's other volumes, and says what they lack", () => {
    addVolume(log, "data");
    addVolume(log, "other", { replica: [C, "behind"] });
    addUser(log, 1, ["data", "other"], OWN);
    makeVolume(log, ownVolumesOf(log.state, "i-1")[0]?.id ?? "", [C, "mirrored"]);
    log.state.members.delete(A);
    expect(summaryOf(restoreVolume(viewOf(C), volume(), BACKUP))).toEqual([
      expect.stringContaining("the host of its replicas cannot"),
    ]);
    const [abandon = expect.unreachable()] = commandsOf(restoreVolume(viewOf(), volume(), BACKUP));
    expect(volumeLosses(log.state, abandon).map(({ text }) => text)).toEqual([
      expect.stringContaining("Volume data gives up its files"),
      expect.stringContaining("Volume other loses the writes that its replica on tnt3"),
    ]);
    log.must(abandon);
    expect([lostNames(), user().host, user().wanted]).toEqual([["data"], C, "up"]);
  });

  test("of an instance's own volume takes its named volumes along", () => {
    addVolume(log, "data", { replica: [C, "mirrored"] });
    addUser(log, 1, ["data"], OWN);
    makeVolume(log, ownVolumesOf(log.state, "i-1")[0]?.id ?? "");
    log.state.members.delete(A);
    const backup = {
      id: "b",
      peer: C,
      kind: "container" as const,
      disks: [1024],
      spec: { volumes: { "/own": "1G" } },
    };
    const plan = restoreInstance(viewOf(), user(), backup);
    expect(summaryOf(plan)).toEqual([
      "instance.stop",
      "volume.abandon",
      `instances.restore ${C}`,
      "instance.start",
      `instances.settle ${C}`,
    ]);
    for (const command of commandsOf(plan)) log.must(command);
    expect([lostNames(), volume().host, user().host, user().wanted]).toEqual([[], C, C, "up"]);
  });
});
