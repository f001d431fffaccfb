import { execFileSync } from "node:child_process";
import { mkdir, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import { BucketClient } from "#agent/lib/backup-store/s3-client.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { IssueList } from "#shared/contract/issues-and-diagnostics.ts";
import type { InstanceBackupList, InstanceDetail } from "#shared/contract/workloads.ts";
import {
  formCluster,
  killProcessesUnder,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { ClusterGuest } from "#test/support/fleet/vm-fixture.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { GUEST_MIB, makeGuest, VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";
import { commandsOf, printed } from "#test/support/manual/doc-commands.ts";
import { HAS_SEAWEED, startSeaweed } from "#test/support/seaweedfs-server.ts";

// Tests backups of real VMs, which run the real qemu-guest-agent.

const SLOW = { timeout: 120_000, interval: 200 };
const MOUNT = "mkdir -p /mnt && mount -t ext4 /dev/vda /mnt";
/** The freeze hook creates /freezing, and holds the freeze back while /wait exists. */
const START_AGENT = [
  String.raw`printf '#!/bin/sh\n[ $1 = freeze ] || exit 0\n: >/freezing\nwhile [ -e /wait ]; do usleep 20000; done\n' >/hook`,
  "chmod +x /hook",
  "(qemu-ga -p /dev/vport?p1 -F/hook -t /var/run >/dev/null 2>&1 &)",
  "until ls -l /proc/$(pidof qemu-ga)/fd 2>/dev/null | grep -q vport; do usleep 20000; done",
].join("; ");
/** Counts up on the second disk and then on the third, so that the third is never ahead. */
const COUNT =
  "(n=0; while :; do n=$((n+1)); for disk in b c; do echo $n | dd of=/dev/vd$disk conv=fsync 2>/dev/null; done; : >/counts; done) & until [ -e /counts ]; do usleep 20000; done";

describe.skipIf(VM_SKIP_REASON !== null)(VM_SKIP_REASON ?? "backups of VMs", () => {
  const stack = new AsyncDisposableStack();
  const agents: AgentProcess[] = [];
  let own: AgentProcess;
  let other: AgentProcess;
  let root: string;

  const typed = (script: string) => runShellOn(own, script, root);
  const inside = async (name: string, script: string) =>
    (await new ClusterGuest(name, agents).shell()).run(script);
  const shown = async (name: string) =>
    (await own.get(`/muster/v1/instances/${name}`)).json as InstanceDetail;
  const backupsOf = async (name: string) =>
    (JSON.parse(await typed(`muster instances backups ${name} --json`)) as InstanceBackupList).backups;
  const directoryOf = async (name: string) => join(other.dir, "persist/instances", (await shown(name)).uuid);
  const storeOf = (agent: AgentProcess) => join(agent.dir, "persist/databases/instances");
  const create = (name: string, flags = "") =>
    typed(`muster instances create ${name} --image small --memory ${GUEST_MIB} --on ${other.name} ${flags}`);
  const remove = (name: string) => new ClusterGuest(name, agents).delete();

  beforeAll(async () => {
    const fleet = stack.use(await TestFleet.create());
    ({ root } = fleet);
    const image = join(root, "ext4");
    execFileSync("mkfs.ext4", ["-q", image, "16M"]);
    const small = { name: "small", image, ...(await makeGuest(root, { withGuestAgent: true })) };
    for (let n = 1; n <= 3; n += 1) agents.push(await fleet.add({ MUSTER_IMAGES: JSON.stringify([small]) }));
    [own, other] = agents as [AgentProcess, AgentProcess];
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    await new ClusterGuest("", agents).enableDiskTemplates(["file", "drbd"]);
  });
  afterAll(() => stack.disposeAsync());

  test("the manual's commands save unflushed files and all disks at one instant, and restore them", async () => {
    const [snapshot, list, clone, restore] = commandsOf(
      printed("RESTORE", "muster instances snapshot").replaceAll("shop", "vm"),
      4,
    );
    await create("vm1", "--disk 1G,1G,1G --param secret=hunter2");
    await inside("vm1", `${MOUNT}; ${START_AGENT}; ${COUNT}; echo saved >/mnt/file`);
    const bootId = await inside("vm1", "cat /proc/sys/kernel/random/boot_id");
    expect(await typed(snapshot)).toMatch(/^saved vm1 as \S+\n$/);
    await typed("muster instances modify vm1 --backup-every 24");
    await vi.waitFor(async () => expect(await backupsOf("vm1")).toHaveLength(2), SLOW);
    expect(await typed(list)).toMatch(/vm1 +scheduled .* frozen +host-2\n.*vm1 +snapshot .* frozen/);
    expect(await inside("vm1", "echo later >/mnt/file; sync; cat /proc/sys/kernel/random/boot_id")).toBe(
      bootId,
    );
    const [scheduled, first] = await backupsOf("vm1");
    expect(await readFile(join(storeOf(other), `${first?.id}/backup.json`), "utf8")).not.toContain("hunter2");

    await typed(`${clone.replace("vm1", first?.id ?? "")} --on ${own.name} --backup-every 0`);
    const [file, ahead, behind] = (
      await inside("vm2", `${MOUNT}; head -qn1 /mnt/file /dev/vdb /dev/vdc`)
    ).split("\n");
    expect(file).toBe("saved");
    expect([0, 1]).toContain(Number(ahead) - Number(behind));
    const [original, copy] = [await shown("vm1"), await shown("vm2")];
    expect(copy).toMatchObject({
      memory_mb: GUEST_MIB,
      disks_mb: [1024, 1024, 1024],
      params: { secret: "hunter2" },
    });
    expect(copy.nics).not.toEqual(original.nics);
    await remove("vm2");

    await expect(typed("muster instances restore vm1")).rejects.toThrow(/use --force/);
    expect(await typed(restore)).toContain(`from backup ${scheduled?.id}`);
    expect(await inside("vm1", `${MOUNT}; cat /mnt/file`)).toBe("saved");
    const retired = join(await directoryOf("vm1"), "../muster-retired");
    expect(execFileSync("grep", ["-rl", "later", retired], { encoding: "utf8" })).toContain("disk-");

    await remove("vm1");
    await typed(`${clone.replace("vm2", "vm1")} --on ${other.name} --stopped`);
    expect(await shown("vm1")).toMatchObject({ nics: original.nics, backup_interval_h: 24 });
    await typed("muster instances modify vm1 --backup-every 0");
    await typed(`muster instances delete-backup ${scheduled?.id}`);
    expect((await backupsOf("vm1")).map(({ id }) => id)).not.toContain(scheduled?.id);
  });

  test("a damaged backup leaves the running VM alone, and a VM without a guest agent is saved with a warning", async () => {
    await typed("muster instances start vm1");
    const bootId = await inside("vm1", "cat /proc/sys/kernel/random/boot_id");
    expect(await typed("muster instances snapshot vm1")).toContain(
      "as after a power cut: no guest agent is running",
    );
    const [backup] = await backupsOf("vm1");
    expect(backup?.guest).toBe("running");
    await writeFile(join(storeOf(other), `${backup?.id}/disk2.qcow2`), "damage", { flag: "r+" });
    await expect(typed("muster instances restore vm1 --force")).rejects.toThrow(/is damaged: disk2.qcow2/);
    expect(await inside("vm1", "cat /proc/sys/kernel/random/boot_id")).toBe(bootId);
  });

  test.each(["is canceled", "loses its agent"])(
    "a guest is thawed if its snapshot %s during the freeze",
    async (how) => {
      await inside("vm1", `${MOUNT}; pidof qemu-ga || { ${START_AGENT}; }; rm -f /freezing; : >/wait`);
      const { json } = await own.post("/muster/v1/instances/vm1/snapshot", {});
      await inside("vm1", "until [ -e /freezing ]; do usleep 20000; done");
      if (how === "loses its agent") await other.stop("SIGKILL");
      // Without its job, nothing but the agent's recovery thaws the guest.
      await typed(`muster jobs cancel ${json.job}`);
      if (!other.running) await other.start();
      expect(await new ClusterGuest("vm1", agents).ended(json.job)).toMatchObject({ status: "canceled" });
      const untilFrozen = "rm /wait; while pidof hook >/dev/null; do usleep 20000; done; sleep 1";
      expect(await inside("vm1", `${untilFrozen}; echo thawed >/mnt/file; sync; cat /mnt/file`)).toBe(
        "thawed",
      );
      expect((await readdir(await directoryOf("vm1"))).join()).not.toContain("backup");
    },
  );

  test.each(["SIGKILL", "SIGSTOP"] as const)(
    "a guest is thawed without its agent, which gets %s during the freeze",
    async (signal) => {
      const before = await backupsOf("vm1");
      await inside("vm1", "rm -f /freezing; : >/wait");
      const shell = await new ClusterGuest("vm1", agents).shell();
      const { json } = await own.post("/muster/v1/instances/vm1/snapshot", {});
      await shell.run("until [ -e /freezing ]; do usleep 20000; done");
      // The guest's console needs the agent, so the guest writes by itself, and the test reads its disk.
      const write =
        "while pidof hook >/dev/null; do usleep 20000; done; sleep 1; echo thawed-$0 >/mnt/file; sync";
      // The guest's shell is its init, and exits when an orphan does.
      await shell.run(`(sh -c 'sleep 2; rm /wait; ${write}; exec sleep 9999' ${signal} &)`);
      const directory = await directoryOf("vm1");
      if (signal === "SIGKILL") await other.stop(signal);
      else other.signal(signal);
      const search = `head -qc 16M disk-* | grep -aq thawed-${signal}`;
      try {
        await vi.waitFor(() => execFileSync("sh", ["-c", search], { cwd: directory }), {
          ...SLOW,
          timeout: 30_000,
        });
      } finally {
        if (signal === "SIGKILL") {
          await typed(`muster jobs cancel ${json.job}`);
          await other.start();
        } else other.signal("SIGCONT");
      }
      const { status } = await new ClusterGuest("vm1", agents).ended(json.job);
      expect(status).toBe(signal === "SIGKILL" ? "canceled" : "error");
      await vi.waitFor(async () => expect(await backupsOf("vm1")).toEqual(before), SLOW);
    },
  );

  test("a migration interrupts a scheduled backup, which the new host repeats", async () => {
    const guest = new ClusterGuest("vm1", agents);
    await guest.untilHostsReady();
    await rm(storeOf(other), { recursive: true });
    await inside("vm1", "rm /freezing; : >/wait");
    await typed("muster instances modify vm1 --backup-every 1");
    await inside("vm1", "until [ -e /freezing ]; do usleep 20000; done");
    const id = await guest.submitJob("migrate", { target_node: own.name });
    await own.until("the target waits", async () => (await guest.qemuPids(own)).length === 1);
    await inside("vm1", "rm /wait");
    expect(await guest.ended(id)).toMatchObject({ status: "success" });
    const expected = [{ kind: "scheduled", guest: "frozen", found_at: own.name }];
    await vi.waitFor(async () => expect(await backupsOf("vm1")).toMatchObject(expected), SLOW);
    await remove("vm1");
  });

  test("a mirrored VM keeps its replica through a snapshot, and gets a new one after a restore", async () => {
    await create("pair", "--disk 1G --disk-template drbd");
    await inside("pair", `${MOUNT}; ${START_AGENT}; echo saved >/mnt/file`);
    await typed("muster instances snapshot pair");
    await inside("pair", "echo later >/mnt/file; sync");
    expect((await shown("pair")).replica).toMatchObject({ is_current: true });
    await typed("muster instances restore pair --force; muster instances migrate pair");
    expect(await inside("pair", `${MOUNT}; cat /mnt/file`)).toBe("saved");
    await remove("pair");
  });

  test("a disk that is unplugged from a running VM, and a deleted VM, get a final backup", async () => {
    await create("last", "--disk 1G,1G");
    await inside("last", "echo unplugged >/dev/vdb; sync");
    const guest = new ClusterGuest("last", agents);
    const id = await guest.submitJob("modify", { disks: [["remove", 1, {}]], hotplug: true });
    expect(await guest.ended(id)).toMatchObject({ status: "success" });
    const [backup] = await backupsOf("last");
    await typed("muster instances delete last --force");
    expect(await backupsOf("last")).toMatchObject([{ guest: "stopped" }, { guest: "running" }]);
    await typed(`muster instances create last --from ${backup?.id}`);
    expect(await inside("last", "head -n1 /dev/vdb")).toBe("unplugged");
    await typed("muster instances delete last --force --no-backup");
    expect(await backupsOf("last")).toHaveLength(2);
  });

  test("the status reports a failed scheduled backup until one succeeds", async () => {
    await rm(storeOf(other), { recursive: true });
    await writeFile(storeOf(other), "");
    await create("idle", "--disk 1G --disk-format qcow2 --stopped --backup-every 24h");
    const status = () => typed("muster status || true");
    await vi.waitFor(
      async () => expect(await status()).toContain("scheduled backup of VM idle on host-2 failed"),
      SLOW,
    );
    await rm(storeOf(other));
    await typed("muster instances snapshot idle");
    await vi.waitFor(
      async () => expect(await backupsOf("idle")).toMatchObject([{ guest: "stopped" }, {}]),
      SLOW,
    );
    expect(await status()).not.toContain("VM idle");
  });

  test.runIf(HAS_SEAWEED)("an encrypted backup in an object store outlives its VM's host", async () => {
    const { endpoint, keyFile } = stack.use(await startSeaweed(join(root, "seaweed")));
    const bucket = {
      endpoint,
      keyFile,
      bucket: "backups",
      region: "us-east-1",
      prefix: "",
      inHostName: false,
    };
    const client = new BucketClient({ clock: new SystemClock() }, bucket);
    for (const key of ["", "ready"])
      await vi.waitFor(() => client.request("PUT", key, {}, AbortSignal.timeout(SLOW.timeout)), SLOW);
    await mkdir(join(root, "keys"));
    execFileSync("age-keygen", ["-o", join(root, "keys/age")], { stdio: "ignore" });
    for (const agent of agents) {
      await agent.stop();
      Object.assign(agent.env, {
        MUSTER_DATABASE_BACKUP_S3_ENDPOINT: endpoint.href,
        MUSTER_DATABASE_BACKUP_S3_BUCKET: bucket.bucket,
        MUSTER_DATABASE_BACKUP_S3_KEY_FILE: keyFile,
        MUSTER_DATABASE_BACKUP_ENCRYPTION_KEY_FILE: join(root, "keys/age"),
      });
      await agent.start();
    }
    await new ClusterGuest("", agents).untilHostsReady();
    await typed("muster instances modify idle --backup-every 0; muster instances start idle");
    await inside("idle", `${MOUNT}; ${START_AGENT}; echo saved >/mnt/file`);
    await typed("muster instances snapshot idle");
    await other.stop("SIGKILL");
    expect((await backupsOf("idle"))[0]).toMatchObject({ encrypted: true, guest: "frozen" });
    await own.until("the host is missed", async () => (await shown("idle")).status === "ERROR_nodedown");
    await typed(`muster remove ${other.name} --force`);
    const { issues } = JSON.parse(await typed("muster status --json")) as IssueList;
    const { remedy = "" } = issues.find(({ subject }) => subject === "idle") ?? {};
    await killProcessesUnder(other.dir);
    await typed(/`(muster instances restore .*?)`/.exec(remedy)?.[1] ?? "false");
    expect(await inside("idle", `${MOUNT}; cat /mnt/file`)).toBe("saved");
    await typed(
      `muster instances delete idle --force; muster instances create idle --from idle --on ${own.name}`,
    );
    expect(await inside("idle", `${MOUNT}; cat /mnt/file`)).toBe("saved");
  });
});
