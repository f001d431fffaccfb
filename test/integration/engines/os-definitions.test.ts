import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { chmod, chown, cp, mkdir, mkdtemp, readFile, rm, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import { checkGuestPrerequisites } from "#agent/cli/diagnosis/guest-prerequisites.ts";
import { parseImageSetting } from "#agent/config/guest-os-settings.ts";
import type { ImageSetting } from "#agent/ports/instances.ts";
import type { InstallOsRequest } from "#agent/ports/privileged.ts";
import { installationOf } from "#agent/privileged/os-definitions.ts";
import { createInstance, reinstallInstance } from "#shared/instances/operation-plans.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Job } from "#shared/registry/records/job.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { SingleHostCluster, LONG } from "#test/support/single-host-cluster.ts";

// Runs real OS definition scripts as root, for VMs that are never started. The packaged root helper is covered by
// test/package/systemd/vms-and-containers.test.ts.

const NOOP = "/usr/share/ganeti/os/noop";
const IS_SUPPORTED =
  existsSync(NOOP) &&
  existsSync("/dev/loop-control") &&
  spawnSync("unshare", ["--mount", "--pid", "--fork", "--mount-proc", "true"]).status === 0;

const SCRIPTS = {
  verify: `[ "$1 $OSP_TO_DO" != "parameters nonsense" ] || { echo "that is nonsense" >&2; exit 1; }`,
  create: `
    echo "making $INSTANCE_NAME"
    case $OSP_TO_DO in
    fail) echo "no mirror" >&2; exit 3 ;;
    hang)
      mke2fs -q $DISK_0_PATH; at=$(mktemp -d); mount $(losetup --show -f $DISK_0_PATH) $at; cd $at
      setsid sleep 98765 &
      echo "hanging with $DISK_0_PATH"; wait ;;
    esac
    env >$DISK_0_PATH`,
};

let root: string;
let own: string;
let host: SingleHostCluster;

const vm = (n: number): Instance => host.registry.state.instances.get(`i-${n}`) as Instance;
const logOf = (job: Job | undefined): string => JSON.stringify(job?.log);
const errorOf = (job: Job): string => JSON.stringify(job.ops.filter(({ status }) => status === "error"));

function creation(n: number, image: string, params = {}) {
  const disks = [{ uuid: `d-${n}`, name: null, size: 4 }];
  const spec = makeInstanceSpec(n, {
    kind: "vm",
    wanted: "down",
    disk_template: "file",
    disks,
    system: image,
    params,
  });
  return createInstance(host.clusterView, spec, { ignorePolicy: true });
}

/** Returns the environment that the `create` script wrote to the instance's disk. */
async function scriptEnvOf(n: number): Promise<Record<string, string>> {
  const disk = await readFile(join(host.root, "disks", `i-${n}`, `disk-d-${n}`), "utf8");
  expect(disk).toHaveLength(4 * 2 ** 20);
  const lines = disk.slice(0, disk.indexOf("\0")).split("\n").slice(0, -1);
  return Object.fromEntries(lines.map((line) => line.split(/=(.*)/, 2))) as Record<string, string>;
}

describe.skipIf(!IS_SUPPORTED)("OS definitions (with root, loop devices and ganeti-os-noop)", () => {
  beforeAll(async () => {
    // Avoid the temp directory: OS definitions under a world-writable path are rejected.
    root = await mkdtemp("/var/lib/muster-definitions-");
    own = join(root, "own");
    await mkdir(own, { mode: 0o755 });
    const lists = {
      ganeti_api_version: "20",
      "variants.list": "a\nb",
      "parameters.list": "to-do What to do",
    };
    for (const [name, text] of Object.entries(lists)) await writeFile(join(own, name), text, { mode: 0o644 });
    for (const [name, text] of Object.entries(SCRIPTS))
      await writeFile(join(own, name), `#!/bin/sh -e\n${text}\n`, { mode: 0o755 });
    const images = [
      { name: "noop", definition: NOOP },
      { name: "own", definition: own },
      { name: "hasty+a", definition: own, timeout_ms: 1000 },
      { name: "gone", definition: join(root, "gone") },
    ].map((one) => parseImageSetting(one, 1) as ImageSetting);
    host = await SingleHostCluster.create({ imageSettings: images });
  });
  afterAll(async () => {
    await host[Symbol.asyncDispose]();
    await rm(root, { recursive: true });
  });

  test("a host offers each variant of its usable definitions, and reports why others are unusable", async () => {
    const { systems: images } = host.instances.reports();
    expect(images.map(({ name }) => name)).toEqual(["noop", "own+a", "own+b", "hasty+a"]);
    const settings = [
      { name: "own", definition: own },
      { name: "own+c", definition: own },
      { name: "gone", definition: root },
    ];
    expect(await checkGuestPrerequisites(settings, false)).toEqual([
      `${own} has no variant c; available variants: a, b`,
      `${root} is not a valid OS definition: the file ganeti_api_version is missing`,
    ]);
  });

  test("Debian's noop definition installs and reinstalls a VM", async () => {
    expect(await host.runJob(creation(1, "noop"))).toMatchObject({ status: "success" });
    expect(await host.runJob(reinstallInstance(host.clusterView, vm(1)))).toMatchObject({
      status: "success",
    });
    expect(await scriptEnvOf(1)).toEqual({});
  });

  test("`create` gets Ganeti's environment variables, and its output goes to the job log", async () => {
    const job = await host.runJob(creation(2, "own+b", { "to-do": "a $b", dns: "192.0.2.1" }));
    expect(logOf(job)).toContain("making web2.example.com");
    const scriptEnv = await scriptEnvOf(2);
    expect(scriptEnv).toMatchObject({
      OS_API_VERSION: "20",
      OS_NAME: "own",
      OS_VARIANT: "b",
      OSP_TO_DO: "a $b",
      INSTANCE_NAME: "web2.example.com",
      INSTANCE_OS: "own+b",
      INSTANCE_BE_maxmem: "128",
      INSTANCE_HV_serial_console: "True",
      HYPERVISOR: "kvm",
      DISK_COUNT: "1",
      DISK_0_SIZE: "4",
      DISK_0_BACKEND_TYPE: "file:loop",
      NIC_COUNT: "1",
      NIC_0_MAC: vm(2).nics[0]?.mac,
      PWD: own,
    });
    const others = Object.keys(scriptEnv).filter(
      (name) => !/^(?:OS|INSTANCE(?!_REINSTALL)|DISK|NIC)_/.test(name),
    );
    expect(others.toSorted()).toEqual(["DEBUG_LEVEL", "HYPERVISOR", "OSP_TO_DO", "PATH", "PWD"]);
  });

  test("a reinstall leaves the disks alone until `verify` has passed", async () => {
    expect(await host.runJob(creation(6, "own+b"))).toMatchObject({ status: "success" });
    const reinstall = (image: string, params = {}) =>
      host.runJob(reinstallInstance(host.clusterView, vm(6), { system: image, params }));
    expect(errorOf(await reinstall("own+a", { "to-do": "nonsense" }))).toContain(
      "exited with code 1: that is nonsense",
    );
    expect(errorOf(await reinstall("own+a", { todo: "a" }))).toContain("did you mean to-do?");
    expect(errorOf(await reinstall("own+c"))).toContain("does not offer this image");
    expect(await scriptEnvOf(6)).toMatchObject({ OS_VARIANT: "b" });
    expect(await reinstall("own+a")).toMatchObject({ status: "success" });
    expect(await scriptEnvOf(6)).toMatchObject({ OS_VARIANT: "a", INSTANCE_REINSTALL: "1" });
  });

  test("the job fails with a failed script's last output, or on timeout", async () => {
    const failed = await host.runJob(creation(3, "own+a", { "to-do": "fail" }));
    expect(errorOf(failed)).toContain("create exited with code 3: no mirror");
    const late = await host.runJob(creation(4, "hasty+a", { "to-do": "hang" }));
    expect(errorOf(late)).toContain("did not finish within 1 s");
  });

  test("a job that is canceled leaves no process, loop device or file of its script", async () => {
    const id = await host.submit(creation(5, "own+a", { "to-do": "hang" }));
    const ended = host.waitForJob(id);
    const [, scratch = ""] = await vi.waitFor(
      () => /hanging with (\S+)\/disk0/.exec(logOf(host.registry.state.jobs.get(id))) ?? expect.unreachable(),
      LONG,
    );
    const left = () => [
      spawnSync("pgrep", ["-fx", "sleep 98765"]).status === 0,
      spawnSync("losetup", { encoding: "utf8" }).stdout.includes(scratch),
      existsSync(scratch),
    ];
    await vi.waitFor(() => expect(left()).toEqual([true, true, true]), LONG);
    await host.registry.submit({ type: "job.cancel", id }, { by: "a" });
    await ended;
    await vi.waitFor(() => expect(left()).toEqual([false, false, false]), LONG);
  });

  describe("the root helper rejects", () => {
    const orderWith = (change: Partial<InstallOsRequest>) => () =>
      installationOf(
        {
          do: "install",
          folder: own,
          variant: "a",
          parameters: {},
          facts: {},
          disks: null,
          seconds: 1,
          ...change,
        },
        { uid: 1, gid: 1 },
      );

    test.each<[Partial<InstallOsRequest>, string]>([
      [{ variant: "../a" }, "has no variant"],
      [{ parameters: { other: "a" } }, "does not accept the parameter"],
      [{ facts: { BASH_ENV: "a" } }, "cannot be passed to an OS definition's scripts"],
      [{ disks: [{ path: "/srv/disk", size: -1 }] }, "bad disk list"],
      [{ seconds: 0 }, "bad timeout"],
    ])("a request with %j", (change, reason) => {
      expect(orderWith(change)).toThrow(reason);
    });

    test.each<[string, (directory: string) => Promise<void>]>([
      ["a script not owned by root", (directory) => chown(join(directory, "create"), 1, 1)],
      ["a group-writable directory", (directory) => chmod(directory, 0o775)],
      ["a link to a world-writable path", (directory) => symlink("/var/tmp", join(directory, "hooks"))],
    ])("a definition with %s", async (_what, spoil) => {
      const directory = await mkdtemp(join(root, "copy-"));
      await cp(own, directory, { recursive: true });
      expect(orderWith({ folder: directory })).not.toThrow();
      await spoil(directory);
      expect(orderWith({ folder: directory })).toThrow("must be owned by root");
    });
  });
});
