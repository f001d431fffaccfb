import { execFileSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";

import { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import { hasProgram } from "#agent/host/programs/find-program.ts";
import { diskSuite, writeAt } from "#test/support/suites/disks.ts";
import { volumesIn } from "#test/support/instances/lvm-volumes.ts";

const WITHOUT_QEMU = (await hasProgram("qemu-img")) ? null : "qcow2 needs qemu-utils";
const WITHOUT_LVM =
  process.getuid?.() === 0 &&
  existsSync("/sbin/lvm") &&
  readFileSync("/proc/misc", "utf8").includes("device-mapper")
    ? null
    : "real volumes need root, lvm2 and a kernel with device-mapper";

const qemuImg = (...args: string[]) => execFileSync("qemu-img", args, { stdio: "pipe" });

describe.skipIf(WITHOUT_QEMU !== null)(WITHOUT_QEMU ?? "qcow2", () => {
  const form = { diskTemplate: "file", diskFormat: "qcow2" } as const;
  const asRaw = (path: string): string => {
    qemuImg("convert", "-f", "qcow2", "-O", "raw", path, `${path}.seen`);
    return `${path}.seen`;
  };
  diskSuite({
    ...form,
    read: async (path) => readFile(asRaw(path)),
    write: async (path, at, text) => {
      await writeAt(asRaw(path), at, text);
      qemuImg("convert", "-n", "-f", "raw", "-O", "qcow2", `${path}.seen`, path);
    },
    lose: rm,
  });

  test.each(["backing_fmt=raw,backing_file", "data_file"])(
    "refuses to use or export a disk with a %s",
    async (option) => {
      const local = await mkdtemp(join(tmpdir(), "muster-disks-"));
      onTestFinished(() => rm(local, { recursive: true }));
      const storage = new InstanceStorage({ local, shared: null });
      const instance = {
        ...form,
        uuid: "i-1",
        disks: [{ uuid: "d-1", name: null, size: 4 }],
        installed: 1,
        made: false,
      };
      const { disks } = await storage.ensure(instance);
      await writeFile(join(local, "secret"), "secret");
      qemuImg(
        "create",
        "-f",
        "qcow2",
        "-o",
        `${option}=${join(local, "secret")}`,
        disks[0]?.path ?? "",
        "4M",
      );
      await expect(storage.ensure(instance)).rejects.toThrow("refers to another file");
      await expect(storage.pack(instance, new AbortController().signal)).rejects.toThrow(
        "refers to another file",
      );
    },
  );
});

describe.skipIf(WITHOUT_LVM !== null)(WITHOUT_LVM ?? "volumes of LVM", () => {
  const group = `muster-test-${process.pid}`;
  const nodes = `/dev/${group}.nodes`;
  const env = { PATH: "/usr/sbin:/sbin:/usr/bin:/bin", LVM_SYSTEM_DIR: "" };
  const run = (program: string, ...args: string[]): string =>
    execFileSync(program, args, { env, encoding: "utf8", stdio: "pipe" }).trim();
  let loop: string;

  beforeAll(async () => {
    const directory = await mkdtemp(join(tmpdir(), "muster-lvm-"));
    env.LVM_SYSTEM_DIR = directory;
    await writeFile(join(directory, "disk"), Buffer.alloc(32 * 1024 * 1024, "former"));
    loop = run("losetup", "--find", "--show", join(directory, "disk"));
    // Restrict LVM to the test's loop device.
    await writeFile(
      join(directory, "lvm.conf"),
      `devices { use_devicesfile = 0 global_filter = ["a|^${loop}$|", "r|.*|"] }\n`,
    );
    await mkdir(nodes);
    run("vgcreate", group, loop);
  });
  afterAll(async () => {
    run("vgremove", "--force", group);
    run("losetup", "--detach", loop);
    for (const directory of [nodes, env.LVM_SYSTEM_DIR]) await rm(directory, { recursive: true });
  });

  diskSuite({
    diskTemplate: "plain",
    volumes: async () => volumesIn({ group, nodes, env }),
    read: (path) => readFile(path),
    write: writeAt,
    lose: async (path) => void run("lvremove", "--yes", `${group}/muster.${basename(path)}`),
  });
});
