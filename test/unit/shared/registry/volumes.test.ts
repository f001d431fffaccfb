import { describe, expect, test } from "vitest";

import { invariantViolations } from "#shared/registry/invariants.ts";
import { ownVolumesOf } from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import { createVolume, createVolumeUser } from "#test/support/instances/volume-builders.ts";
import { kindOf, type RegistryLog } from "#test/support/registry-log.ts";

const recordOf = (log: RegistryLog, id: string): Volume => log.state.volumes.get(id) as Volume;

function seen(log: RegistryLog, id: string) {
  const { host, replica } = recordOf(log, id);
  return { id, host, epoch: replica?.epoch ?? 0 };
}

function mirror(log: RegistryLog, id: string): void {
  log.must({ type: "volume.made", id, host: "peer-1" });
  log.must({ type: "volume.mirror", ...seen(log, id), to: "peer-2" });
  log.must({ type: "volume.caught_up", ...seen(log, id), state: "mirrored" });
}

const switchOver = (log: RegistryLog, id: string, more: object = {}) =>
  log.apply({ type: "volume.switch", id, term: recordOf(log, id).term, to: "peer-2", ...more });

describe("named volumes", () => {
  /** Two volumes on peer-1 that one container links, with replicas on peer-2. */
  function linked(): RegistryLog {
    const log = withHosts(3);
    for (const id of ["a", "b"]) log.must(createVolume(id));
    log.must(createVolumeUser(1, { named: ["a", "b"] }));
    for (const id of ["a", "b"]) mirror(log, id);
    return log;
  }

  test.each([
    ["a name that exists in another case", createVolume("A"), "change_refused"],
    ["an ID that is no directory name", createVolume("c", { id: "../c" }), "bad_request"],
    ["an unknown host", createVolume("c", { host: "peer-9" }), "member_not_found"],
    ["a smaller size", { type: "volume.change", id: "a", size: 32 }, "change_refused"],
    ["the deletion of a mounted volume", { type: "volume.delete", id: "a" }, "change_refused"],
    ["a user on another host", createVolumeUser(2, { named: ["a"], host: "peer-2" }), "no_host_fits"],
    ["a user of an unknown volume", createVolumeUser(2, { named: ["c"] }), "no_host_fits"],
    ["the move of a user alone", { type: "instance.release", uuid: "i-1", next: "peer-2" }, "no_host_fits"],
  ])("refuse %s", (_what, command, kind) => {
    expect(kindOf(linked().apply(command))).toBe(kind);
  });

  test("change their host together with their users, and the former owner can then not write alone", () => {
    const log = linked();
    const before = seen(log, "b");
    expect(kindOf(switchOver(log, "a"))).toBeNull();
    expect(recordOf(log, "b")).toMatchObject({
      host: "peer-2",
      replica: { host: "peer-1", state: "behind" },
    });
    expect(log.state.instances.get("i-1")?.host).toBe("peer-2");
    expect(kindOf(log.apply({ type: "volume.behind", ...before }))).toBe("change_refused");
    expect(invariantViolations(log.state)).toEqual([]);
  });

  test("go to a replica that is behind only by force, and never to a host without one", () => {
    const log = linked();
    log.must({ type: "volume.behind", ...seen(log, "b") });
    expect(kindOf(switchOver(log, "a"))).toBe("change_refused");
    expect(kindOf(switchOver(log, "a", { to: "peer-3", force: true }))).toBe("change_refused");
    expect(kindOf(switchOver(log, "a", { force: true }))).toBeNull();
    expect(recordOf(log, "b").replica).toMatchObject({ state: "behind", madeAt: log.state.index });
  });

  test("ignore a report from before the replica fell behind", () => {
    const log = linked();
    const before = seen(log, "a");
    log.must({ type: "volume.behind", ...before });
    expect(kindOf(log.apply({ type: "volume.caught_up", ...before, state: "equal" }))).toBe("change_refused");
  });
});

describe("an instance's own volumes", () => {
  function created(): { log: RegistryLog; own: () => Volume[] } {
    const log = withHosts(3);
    log.must(createVolumeUser(1, { own: ["data"] }));
    expect(log.state.volumes.size).toBe(0);
    log.must({ type: "instance.made", uuid: "i-1" });
    return { log, own: () => ownVolumesOf(log.state, "i-1") };
  }

  test("grow with their disks, and keep their replicas in a switch", () => {
    const { log, own } = created();
    const [{ id }] = own() as [Volume];
    mirror(log, id);
    log.must({ type: "volume.change", id, size: 128 });
    expect(log.state.instances.get("i-1")?.disks).toMatchObject([{ size: 128 }]);
    expect(kindOf(switchOver(log, id))).toBeNull();
    expect(own()).toMatchObject([{ id, size: 128, host: "peer-2", made: true, replica: { host: "peer-1" } }]);
  });

  test("stay with their host until they have a replica, because their files may already hold data", () => {
    const { log, own } = created();
    const [{ id, made }] = own() as [Volume];
    expect([made, kindOf(switchOver(log, id))]).toEqual([false, "change_refused"]);
  });

  test.each([
    { type: "instance.reinstall", uuid: "i-1" },
    { type: "instance.release", uuid: "i-1", next: "peer-3" },
    { type: "instance.delete", uuid: "i-1", force: true },
  ] as const)("end with $type", (command) => {
    const { log, own } = created();
    log.must({ type: "instance.stop", uuid: "i-1" });
    expect(own()).toHaveLength(1);
    log.must(command);
    expect(own()).toEqual([]);
  });
});
