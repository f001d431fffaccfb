import { mkdir, readFile } from "node:fs/promises";
import { join } from "node:path";

import { expect } from "vitest";

import { CONTAINER_SKIP_REASON, makeRootArchive } from "#test/support/instances/container-image.ts";
import { makeGuest, VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";

import type { OldCluster } from "./old-cluster.ts";
import { exitWith, latestStart, programImage, startCrashLoop, untilExited, untilStatus } from "./program.ts";
import type { TestObject } from "./test-object.ts";

async function createProgram(cluster: OldCluster, name: string, ...flags: string[]): Promise<void> {
  await cluster.muster(["instances create", name, "--image program --memory 128M", ...flags].join(" "));
  await latestStart(cluster, name);
}

async function makeDirectory(parent: string): Promise<string> {
  await mkdir(join(parent, "test-images"), { recursive: true });
  return join(parent, "test-images");
}

/** The standalone instances. */
export const INSTANCE_OBJECTS: readonly TestObject[] = [
  {
    name: "a running program",
    since: "0.2.0",
    hostSettings: ({ address }, cluster) => ({ MUSTER_IMAGES: [programImage(cluster, address)] }),
    create: (cluster) => createProgram(cluster, "running", "--param mode=live --tag front"),
    checkData: (cluster) => untilStatus(cluster, "running", "running"),
    checkWithoutAgents: (cluster) => untilExited(cluster, "running"),
  },
  {
    name: "a program with disks",
    since: "0.2.0",
    create: (cluster) => createProgram(cluster, "with-disks", "--disk 1G,2G"),
  },
  {
    name: "a program with an address in a network",
    since: "0.2.0",
    async create(cluster) {
      await cluster.runJob("POST", "/2/networks", { network_name: "lan", network: "192.0.2.0/24" });
      const link = { group_name: "default", network_mode: "bridged", network_link: "br0" };
      await cluster.runJob("PUT", "/2/networks/lan/connect", link);
      await createProgram(cluster, "in-network", "--network lan");
    },
  },
  {
    name: "a program that has finished",
    since: "0.2.0",
    async create(cluster) {
      await createProgram(cluster, "finished");
      await exitWith(cluster, "finished", 0);
    },
  },
  {
    name: "a program in a crash loop",
    since: "0.2.0",
    async create(cluster) {
      await createProgram(cluster, "crashing");
      await startCrashLoop(cluster, "crashing");
    },
  },
  {
    name: "a stopped program with a disk",
    since: "0.2.0",
    async create(cluster) {
      await createProgram(cluster, "stopped", "--disk 1G");
      await cluster.muster("instances stop stopped");
    },
  },
  {
    name: "a program that has never started",
    since: "0.2.0",
    create: (cluster) => cluster.muster("instances create unstarted --image program --memory 128M --stopped"),
  },
  {
    name: "a running and a stopped program from the manifest",
    since: "0.4.0",
    manifest: {
      instances: {
        declared: { image: "program", memory: "128M", disks: ["1G"], env: { OSP_MODE: "live" } },
        "declared-stopped": { image: "program", memory: "128M", state: "down" },
      },
    },
  },
  {
    name: "a program whose secret has changed since its start",
    since: "0.4.0",
    prepare: (cluster) => cluster.request("PUT", "/muster/v1/secrets/key", { secret: "first" }),
    manifest: { instances: { "with-secret": { image: "program", env: { OSP_KEY: { secret: "key" } } } } },
    create: (cluster) => cluster.request("PUT", "/muster/v1/secrets/key", { secret: "second" }),
    async checkData(cluster) {
      const { pid } = await latestStart(cluster, "with-secret");
      expect(await readFile(`/proc/${pid}/environ`, "utf8")).toContain("OSP_KEY=second");
    },
  },
  {
    name: "the retained files of a reinstalled program",
    since: "0.6.0",
    async create(cluster) {
      await createProgram(cluster, "renewed", "--disk 1G");
      await cluster.muster("instances reinstall renewed --force");
    },
    async check(cluster) {
      const { files } = await cluster.request("GET", "/muster/v1/retained-files?instance=renewed");
      await cluster.muster(`instances restore renewed --retained ${files[0].id} --force`);
    },
  },
  {
    name: "a running and a stopped container",
    since: "0.3.0",
    skipReason: CONTAINER_SKIP_REASON,
    isLarge: true,
    async hostSettings({ dir }) {
      const image = makeRootArchive(await makeDirectory(dir));
      // The last argument shows which cluster the container's process belongs to.
      const command = ["sh", "-c", "trap exit TERM; sleep 100000 & wait", image];
      return { MUSTER_IMAGES: [{ name: "box", image, command }] };
    },
    async create(cluster) {
      for (const name of ["box", "box-stopped"]) {
        await cluster.muster(`instances create ${name} --image box --memory 128M --disk 1G`);
        await untilStatus(cluster, name, "running");
      }
      await cluster.muster("instances stop box-stopped");
    },
  },
  {
    name: "a running VM with a disk replica, and a stopped VM",
    since: "0.3.0",
    skipReason: VM_SKIP_REASON,
    isLarge: true,
    hostSettings: async ({ dir }) => ({
      MUSTER_IMAGES: [{ name: "guest", ...(await makeGuest(await makeDirectory(dir))) }],
    }),
    async create(cluster) {
      const flags = "--image guest --memory 128M --disk 1G";
      await cluster.muster("instances allow drbd");
      await cluster.muster(`instances create vm-stopped ${flags} --stopped`);
      await cluster.muster(`instances create vm ${flags} --disk-template drbd`);
      await untilStatus(cluster, "vm", "running");
    },
  },
];
