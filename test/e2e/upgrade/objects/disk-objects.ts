import { execFileSync } from "node:child_process";
import { globSync } from "node:fs";
import { mkdir, open } from "node:fs/promises";
import { join } from "node:path";

import { expect } from "vitest";

import { isOlder } from "#shared/lib/compare-versions.ts";
import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";

import type { OldCluster } from "./old-cluster.ts";
import { untilStatus } from "./program.ts";
import type { TestObject } from "./test-object.ts";

/** Neither a program nor ext4 uses this part of a disk. */
const DATA_OFFSET = 512;
const DATA = "kept data";

async function openDisk(cluster: OldCluster, instance: string) {
  const { uuid } = await cluster.request("GET", `/2/instances/${instance}`);
  const paths = globSync(`${cluster.root}/host-*/persist/instances/${uuid}/disk*`);
  expect(paths, `the disk of ${instance}`).toHaveLength(1);
  return open(paths[0] ?? "", "r+");
}

async function writeData(cluster: OldCluster, instance: string, data: string): Promise<void> {
  await using disk = await openDisk(cluster, instance);
  await disk.write(data, DATA_OFFSET);
}

async function expectData(cluster: OldCluster, instance: string): Promise<void> {
  await using disk = await openDisk(cluster, instance);
  const { buffer } = await disk.read({ buffer: Buffer.alloc(DATA.length), position: DATA_OFFSET });
  expect(buffer.toString(), `the data of ${instance}`).toBe(DATA);
}

type Steps = Pick<TestObject, "create" | "check" | "checkData" | "restore">;

/** A stopped instance with data on its disk, an export, and a backup if its release can take one. */
function withData(name: string, image: string, backupsSince: string): Steps {
  return {
    async create(cluster) {
      await cluster.muster(`instances create ${name} --image ${image} --memory 128M --disk 1G --stopped`);
      await writeData(cluster, name, DATA);
      const { pnode } = await cluster.request("GET", `/2/instances/${name}`);
      await cluster.runJob("PUT", `/2/instances/${name}/export`, { mode: "local", destination: pnode });
      if (!isOlder(cluster.version, backupsSince)) await cluster.muster(`instances snapshot ${name}`);
    },
    check: (cluster) => expectData(cluster, name),
    checkData: (cluster) => expectData(cluster, name),
    async restore(cluster) {
      for (const flags of isOlder(cluster.origin, backupsSince) ? ["--export"] : ["--export", "--yes"]) {
        await writeData(cluster, name, "other data");
        await cluster.muster(`instances restore ${name} --force ${flags}`);
        await expectData(cluster, name);
      }
    },
  };
}

/** Builds a root file system whose only program waits. BusyBox would add a megabyte to each disk and backup. */
async function makeSmallImage(hostDirectory: string): Promise<string> {
  const cwd = join(hostDirectory, "test-images");
  await mkdir(cwd, { recursive: true });
  // 34 is `pause` on x86-64.
  const input = 'void _start(void) { for (;;) __asm__("mov $34, %eax; syscall"); }';
  execFileSync("sh", ["-ec", "cc -static -nostdlib -s -x c -o wait -; tar -czf small.tar.gz wait"], {
    cwd,
    input,
  });
  return join(cwd, "small.tar.gz");
}

const CONTAINER = withData("data-container", "small", "0.6.0");

/** The instances whose disks hold data. */
export const DISK_OBJECTS: readonly TestObject[] = [
  { name: "a program with data", since: "0.2.0", ...withData("data-program", "program", "0.6.0") },
  {
    name: "a container with data",
    since: "0.3.0",
    skipReason: process.arch === "x64" ? CONTAINER_SKIP_REASON : "the container's program needs x86-64",
    hostSettings: async ({ dir }) => ({
      MUSTER_IMAGES: [{ name: "small", image: await makeSmallImage(dir), command: ["/wait"] }],
    }),
    ...CONTAINER,
    async checkData(cluster) {
      await CONTAINER.checkData?.(cluster);
      await cluster.muster("instances start data-container");
      await untilStatus(cluster, "data-container", "running");
      await cluster.muster("instances stop data-container");
    },
  },
  {
    name: "a VM with data",
    since: "0.3.0",
    // The VM never starts, so any file can be its kernel.
    hostSettings: () => ({ MUSTER_IMAGES: [{ name: "unbooted", kernel: "/bin/true" }] }),
    ...withData("data-vm", "unbooted", "0.4.0"),
  },
];
