import { mkdir, open, readdir, readFile, rm, stat, statfs, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { identify } from "#agent/host/supervision/process-identity.ts";
import { hasProgram } from "#agent/host/programs/find-program.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { instanceView } from "#shared/instances/status-views.ts";
import type { InstancePlan } from "#shared/instances/job-steps.ts";
import {
  changeInstance,
  createInstance,
  deleteInstance,
  exportInstance,
  growDisk,
  importInstance,
  reinstallInstance,
  recreateDisks,
  restartInstance,
  startInstance,
  stopInstance,
} from "#shared/instances/operation-plans.ts";
import {
  STANDALONE_PLACEMENT,
  growCommand,
  planNewInstances,
} from "#shared/scaling-groups/plans/new-node-instances.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { PROFILE_TEXT_CHARS_MAX } from "#shared/registry/limits.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Profile } from "#shared/registry/records/profile-and-policy.ts";
import { call } from "#test/support/clients/http-client.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { documentedSetting } from "#test/support/manual/doc-commands.ts";
import { LONG, SingleHostCluster, SELF } from "#test/support/single-host-cluster.ts";
import { mountSmallDisk } from "#test/support/small-disk.ts";
import { TEST_CIPHER } from "#test/support/fakes/plaintext-logins.ts";

// Tests instances as real processes, driven by the same operations that the APIs submit.

const IMAGES = [
  { name: "web", kind: "process", command: ["sh", "-c", "echo began >>began; exec sleep 1000"], user: null },
  // This program exits with the `code` parameter, 0 by default.
  {
    name: "task",
    kind: "process",
    command: [
      "sh",
      "-c",
      "[ ${OSP_CODE:-0} = 0 ] || printf 'I try\\n\\033[31mno /etc/shop\\n'; exit ${OSP_CODE:-0}",
    ],
    user: null,
  },
  {
    name: "told",
    kind: "process",
    command: ["sh", "-c", 'printf "%s %s" $OSP_SHORT ${#OSP_SCRIPT} >told; exec sleep 1000'],
    user: null,
  },
] as const;
const DISKS = [{ uuid: "d-1", name: null, size: 1024 }];

let host: SingleHostCluster;

beforeEach(async () => {
  host = await SingleHostCluster.create({ imageSettings: IMAGES });
});
afterEach(() => host[Symbol.asyncDispose]());

const clusterView = () => host.clusterView;
const order = (work: InstancePlan) => host.runJob(work);
const web = (): Instance => host.registry.state.instances.get("i-1") as Instance;
const status = () => instanceView(clusterView(), web()).status;
const pid = () => host.pidOf("i-1");
const instancePath = (...names: readonly string[]) => join(host.root, "disks", "i-1", ...names);

/** Returns the first 8 bytes of a disk file, which is too large to read in full. */
async function readDiskHead(path: string): Promise<string> {
  await using disk = await open(path);
  const { buffer } = await disk.read(Buffer.alloc(8), 0, 8, 0);
  return buffer.toString();
}

test("an instance is created, restarted, resized, reinstalled and deleted", async () => {
  expect(host.instances.reports().systems).toEqual([
    { name: "web", kind: "process" },
    { name: "task", kind: "process" },
    { name: "told", kind: "process" },
  ]);
  const spec = makeInstanceSpec(1, { disk_template: "file", disks: DISKS });
  expect(await order(createInstance(clusterView(), spec))).toMatchObject({ status: "success" });
  expect(status()).toBe("running");
  expect(web().made).toBe(true);
  expect((await stat(instancePath("disk-d-1"))).size).toBe(1024 ** 3);

  const first = await pid();
  await order(startInstance(clusterView(), web()));
  expect(await pid()).toBe(first);
  await order(restartInstance(clusterView(), web()));
  expect(await pid()).not.toBe(first);
  expect(identify(first)).toBeNull();

  await order(changeInstance(clusterView(), web(), { memory: { min: 128, max: 256 } }));
  await order(growDisk(clusterView(), web(), 0, 2048));
  await order(stopInstance(clusterView(), web()));
  expect(status()).toBe("ADMIN_down");
  expect((await stat(instancePath("disk-d-1"))).size).toBe(2 * 1024 ** 3);
  await vi.waitFor(
    async () => expect(await readFile(instancePath("home", "began"), "utf8")).toBe("began\nbegan\n"),
    LONG,
  );

  await order(reinstallInstance(clusterView(), web()));
  expect(await readdir(instancePath("home"))).toEqual([]);
  await order(startInstance(clusterView(), web()));
  expect(host.instances.reports().instances).toEqual([
    {
      uuid: "i-1",
      state: "up",
      memory: 256,
      vcpus: 1,
      newestBackupAt: null,
      port: expect.any(Number),
      why: "",
    },
  ]);
  const last = await pid();
  expect(await order(deleteInstance(clusterView(), web()))).toMatchObject({ status: "success" });
  expect(identify(last)).toBeNull();
  await vi.waitFor(
    async () =>
      expect(await readdir(join(host.root, "disks"), { recursive: true })).toEqual(["muster-retired"]),
    LONG,
  );
  expect(await readdir(join(host.root, "instances"))).not.toContain("i-1");
});

test("an instance keeps running without the agent, which reattaches after a restart", async () => {
  await order(createInstance(clusterView(), makeInstanceSpec(1)));
  const before = await pid();
  await host.stop();
  expect(identify(before)).not.toBeNull();
  await host.start();
  await vi.waitFor(() => expect(status()).toBe("running"), LONG);
  expect(await pid()).toBe(before);
  await host.stop();
  process.kill(before, "SIGKILL");
  await host.start();
  await vi.waitFor(async () => expect(await pid()).not.toBe(before), LONG);
  await vi.waitFor(() => expect(status()).toBe("running"), LONG);
});

test("logs of instances deleted while the agent was down are removed", async () => {
  await order(createInstance(clusterView(), makeInstanceSpec(1)));
  await host.stop();
  for (const gone of ["i-7", "i-8"]) await mkdir(join(host.root, "instances", gone));
  // An unknown instance that still has disks also keeps its log directory.
  await mkdir(join(host.root, "disks", "i-8"));
  await host.start();
  const left = async () =>
    (await readdir(join(host.root, "instances"))).filter((name) => name.startsWith("i-"));
  await vi.waitFor(async () => expect(await left()).toEqual(["i-1", "i-8"]), LONG);
});

test("an instance is restarted after a failure, but not after a clean exit", async () => {
  await order(createInstance(clusterView(), makeInstanceSpec(1, { system: "task", params: { code: "0" } })));
  await vi.waitFor(() => expect(status()).toBe("USER_down"), LONG);
  await order(startInstance(clusterView(), web()));
  await vi.waitFor(() => expect(status()).toBe("USER_down"), LONG);
  await order(stopInstance(clusterView(), web()));
  await order(reinstallInstance(clusterView(), web(), { params: { code: "3" } }));
  const before = Date.now();
  const why = "exited with code 3: no /etc/shop";
  // Retry: on a busy machine, the process may exit only after the start job has stopped watching it.
  await vi.waitFor(async () => {
    await order(stopInstance(clusterView(), web()));
    const { log } = await order(startInstance(clusterView(), web()));
    expect(log.map(({ text }) => text)).toEqual([
      `web1.example.com started but is no longer running: ${why}`,
    ]);
  }, LONG);
  await vi.waitFor(() => expect(host.instances.reports().instances[0]?.why).toBe(why), LONG);
  const { end } = host.instances.reports().instances[0] ?? {};
  expect(end?.code).toBe(3);
  expect(end?.said).toMatch(/I try\nno \/etc\/shop$/);
  expect(Math.abs((end?.at ?? 0) - before)).toBeLessThan(LONG.timeout);
  expect(status()).toBe("ERROR_down");
  const first = await pid();
  await vi.waitFor(async () => expect(await pid()).not.toBe(first), LONG);
  await order(stopInstance(clusterView(), web()));
  expect(host.instances.reports().instances[0]).not.toHaveProperty("end");
});

test("a group node receives its profile's parameters, up to the maximum length", async () => {
  const { registry } = host;
  const submit = async (command: Command): Promise<void> => {
    expect((await registry.submit(command, { by: "agent" })).result).toMatchObject({ ok: true });
  };
  const properties = { system: "told", params: { short: "a", script: "x".repeat(PROFILE_TEXT_CHARS_MAX) } };
  const spec = { type: "muster.instance", version: "1.0", properties };
  const [own, id] = [{ metadata: {}, by: "a" }, "farm"];
  await submit({ type: "profile.create", id: "p", name: "p", kind: "muster.instance-1.0", spec, ...own });
  const sizes = { min_size: 0, max_size: -1, desired_capacity: 1, timeout_s: 60 };
  await submit({ type: "elasticcluster.create", id, name: id, profile: "p", config: {}, ...sizes, ...own });
  await submit({ type: "elasticcluster.begin", id, action: "a", name: "A", status: "resizing", reason: "" });
  const growth = planNewInstances(
    clusterView(),
    registry.state.profiles.get("p") as Profile,
    1,
    STANDALONE_PLACEMENT,
  );
  if (typeof growth === "string") throw new Error(growth);
  for (const command of growCommand({ id, nextIndex: 1 }, growth)) await submit(command);
  const [node] = registry.state.instances.values();
  expect(node?.params).toEqual({ short: "a" });
  const paramsFile = join(host.root, "disks", String(node?.uuid), "home", "told");
  await vi.waitFor(async () => expect(await readFile(paramsFile, "utf8")).toBe("a 65536"), LONG);
});

test("an instance is stopped for export, and the export is imported as a new instance", async () => {
  const params = { PORT: "80" };
  await order(
    createInstance(
      clusterView(),
      makeInstanceSpec(1, { disk_template: "file", disks: DISKS, params, tags: ["shop"] }),
    ),
  );
  await vi.waitFor(() => stat(instancePath("home", "began")), LONG);
  await writeFile(instancePath("disk-d-1"), "precious", { flag: "r+" });
  const before = await pid();
  const whileStopped = new Set<string>();
  const sampler = setInterval(() => {
    const view = instanceView(clusterView(), web());
    if (view.report?.state === "down") whileStopped.add(view.status);
  });
  expect(await order(exportInstance(clusterView(), web(), host.member))).toMatchObject({ status: "success" });
  clearInterval(sampler);
  expect([...whileStopped]).toEqual(["ADMIN_down"]);
  expect(identify(before)).toBeNull();
  await vi.waitFor(() => expect(status()).toBe("running"), LONG);
  expect(host.instances.reports().exports).toMatchObject([{ name: "web1.example.com", disks: [1024] }]);

  await writeFile(instancePath("disk-d-1"), "too late", { flag: "r+" });
  const spec = makeInstanceSpec(2, {
    disk_template: "file",
    disks: [{ uuid: "d-2", name: null, size: 2048 }],
    params: { HOST: "b" },
  });
  const from = { peer: SELF, name: "web1.example.com" };
  await host.registry.submit({ type: "member.update", peer: SELF }, { by: "test" });
  // A failed import leaves the instance name available.
  const failing = importInstance(clusterView(), { ...spec, uuid: "i-3" }, { ...from, name: "missing" });
  expect(await order(failing)).toMatchObject({ status: "error" });
  expect(await readdir(join(host.root, "disks"))).toEqual(["i-1"]);
  expect(await order(importInstance(clusterView(), spec, from))).toMatchObject({
    status: "success",
    log: expect.arrayContaining([expect.objectContaining({ text: expect.stringMatching(/^NIC 0 mac: /) })]),
  });
  expect(clusterView().registry.instances.get(spec.uuid)?.tags).toEqual(["shop"]);
  expect(await readDiskHead(join(host.root, "disks", "i-2", "disk-d-2"))).toBe("precious");
  expect((await stat(join(host.root, "disks", "i-2", "disk-d-2"))).size).toBe(2 * 1024 ** 3);
  const began = () => readFile(join(host.root, "disks", "i-2", "home", "began"), "utf8");
  await vi.waitFor(async () => expect(await began()).toBe("began\nbegan\n"), LONG);
  expect(host.registry.state.instances.get("i-2")?.params).toEqual({
    PORT: TEST_CIPHER.encrypt("80"),
    HOST: "b",
  });
  expect(await readdir(join(host.root, "exports"))).toEqual(["web1.example.com"]);
});

test("a missing disk is reported and recreated on request, keeping the other disk", async () => {
  const disks = [...DISKS, { uuid: "d-2", name: null, size: 1024 }];
  await order(
    createInstance(clusterView(), makeInstanceSpec(1, { disk_template: "file", disks, wanted: "down" })),
  );
  await writeFile(instancePath("disk-d-1"), "precious");
  await rm(instancePath("disk-d-2"));
  const failed = await order(startInstance(clusterView(), web()));
  expect(JSON.stringify(failed.ops[0]?.error)).toContain("disks are missing from");
  expect(host.instances.reports().instances).toMatchObject([{ state: "failed", lost: ["d-2"] }]);
  await order(stopInstance(clusterView(), web()));
  const job = await order(recreateDisks(clusterView(), web()));
  expect(job).toMatchObject({ status: "success", log: [{ text: "recreated empty: disk 1" }] });
  expect((await order(startInstance(clusterView(), web()))).status).toBe("success");
  expect(await readDiskHead(instancePath("disk-d-1"))).toBe("precious");
  expect((await stat(instancePath("disk-d-2"))).size).toBe(1024 ** 3);
});

test("missing disks are not recreated automatically", async () => {
  await order(createInstance(clusterView(), makeInstanceSpec(1, { disk_template: "file", disks: DISKS })));
  await order(stopInstance(clusterView(), web()));
  await rm(instancePath(), { recursive: true });
  const job = await order(startInstance(clusterView(), web()));
  expect(job.ops[0]?.error).toMatchObject({
    kind: "change_refused",
    facts: { reason: expect.stringContaining("missing") },
  });
  await order(stopInstance(clusterView(), web()));
  await order(reinstallInstance(clusterView(), web()));
  expect((await order(startInstance(clusterView(), web()))).status).toBe("success");
});

test("an instance missing from the registry is stopped but keeps its disks", async () => {
  await order(createInstance(clusterView(), makeInstanceSpec(1, { disk_template: "file", disks: DISKS })));
  const before = await pid();
  await writeFile(instancePath("home", "letter"), "dear");
  await host.registry.submit({ type: "instance.delete", uuid: "i-1", force: true }, { by: "agent" });
  await vi.waitFor(() => expect(identify(before)).toBeNull(), LONG);
  expect(await readFile(instancePath("home", "letter"), "utf8")).toBe("dear");
  await mkdir(instancePath(), { recursive: true });
});

test("a host that leaves its cluster stops its instances", async () => {
  await order(createInstance(clusterView(), makeInstanceSpec(1, { disk_template: "file", disks: DISKS })));
  const before = await pid();
  await host.stop();
  const { registry } = host;
  // A transient `not_in_cluster` error, as during agent startup, does not mean that the host has left.
  registry.readBarrier = () => Promise.reject(new AppError("not_in_cluster", {}));
  const state = { ...registry.state, instances: new Map() };
  registry.replace(state);
  await host.start();
  expect(identify(before)).not.toBeNull();
  registry.replace({ ...state, cluster: null });
  await vi.waitFor(() => expect(identify(before)).toBeNull(), LONG);
  expect((await stat(instancePath("disk-d-1"))).size, "its disks stay").toBe(1024 ** 3);
});

test("two instances of the manual's example run on one host (needs python3)", async ({ skip }) => {
  skip(!(await hasProgram("python3")), "there is no python3");
  const images = documentedSetting("HOST-FILE", "images") as {
    name: string;
    command: [string, ...string[]];
  }[];
  await using other = await SingleHostCluster.create({
    imageSettings: images.slice(0, 1).map((one) => ({ ...one, kind: "process", user: null })),
  });
  for (const n of [31, 32]) await other.runJob(createInstance(other.clusterView, makeInstanceSpec(n)));
  const { instances } = other.instances.reports();
  expect(instances).toHaveLength(2);
  for (const { port } of instances)
    await vi.waitFor(async () => {
      expect((await call(`http://127.0.0.1:${port}/`)).status).toBe(200);
    }, LONG);
});

test.skipIf(process.getuid?.() !== 0)(
  "only the instance that fills the host's disk is stopped (needs root)",
  async () => {
    await using disk = await mountSmallDisk("60m");
    // Fill the last part of the disk slowly, so that the agent detects it in time on a busy machine.
    const fill = "head -c 35M /dev/zero >>big; while :; do head -c 1M /dev/zero >>big; sleep 0.4; done";
    const note = "while :; do date >>notes; sleep 0.1; done";
    const images = [fill, note].map(
      (line, n) => ({ name: `s-${n}`, kind: "process", command: ["sh", "-c", line], user: null }) as const,
    );
    await using own = await SingleHostCluster.create({ imageSettings: images, directory: disk.path });
    for (const n of [1, 0])
      await own.runJob(createInstance(own.clusterView, { ...makeInstanceSpec(n + 1), system: `s-${n}` }));
    const reports = () => Object.fromEntries(own.instances.reports().instances.map((one) => [one.uuid, one]));
    await vi.waitFor(() => expect(reports()["i-1"]?.state).toBe("ended"), LONG);
    expect(reports()["i-1"]?.end?.why).toMatch(
      /^stopped for filling the host's disk, where 6 MiB must stay free/,
    );
    expect(reports()["i-2"]?.state).toBe("up");
    const { bavail, bsize } = await statfs(disk.path);
    expect(bavail * bsize).toBeGreaterThan(1024 ** 2);

    // The instance can start again once space has been freed.
    await rm(join(disk.path, "i-1", "home", "big"));
    await own.runJob(startInstance(own.clusterView, own.registry.state.instances.get("i-1") as Instance));
    expect(reports()["i-1"]?.state).toBe("up");
  },
);
