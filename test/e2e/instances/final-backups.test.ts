import { execFileSync } from "node:child_process";
import { mkdir, mkdtemp, readFile, rename, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, expect, test } from "vitest";

import type { InstanceBackupList } from "#shared/contract/workloads.ts";
import { AUTH, formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import {
  CONTAINER_COMMAND,
  CONTAINER_SKIP_REASON,
  makeRootArchive,
} from "#test/support/instances/container-image.ts";

// Removes disks and volumes in each way. Workloads write their last words as they stop, so only a final backup has them.

const LONG = { timeout: 90_000, interval: 200 };
const HAS_CONTAINERS = CONTAINER_SKIP_REASON === null;
const LAST_WORDS = "farewell";

const writer = (file: string): string =>
  `trap 'printf ${LAST_WORDS} 1<>${file}; exit' TERM; echo "found: $(head -c 8 ${file} | tr -d '\\0')."; sleep 9999 & wait`;
const PROGRAM = { image: "writer", memory: "128M", disks: ["1G"] };

const stack = new AsyncDisposableStack();
let agent: AgentProcess;
let root: string;

const typed = (script: string) => runShellOn(agent, script, root);
const backupsOf = async (name: string) =>
  (JSON.parse(await typed(`muster instances backups ${name} --json`)) as InstanceBackupList).backups;
const store = (): string => join(root, "store/instances");

async function apply(manifest: object, flags = ""): Promise<string> {
  await writeFile(join(root, "cluster.json"), JSON.stringify(manifest));
  return typed(`muster apply -f cluster.json ${flags}`);
}

/** Waits until an instance runs and has its first scheduled backup, which lacks its last words. */
async function untilBackedUp(name: string): Promise<void> {
  await expect.poll(() => typed(`muster logs ${name}`), LONG).toContain("found: .");
  await expect.poll(() => backupsOf(name), LONG).toHaveLength(1);
}

async function expectFinalBackup(name: string): Promise<void> {
  await expect.poll(() => backupsOf(name), LONG).toMatchObject([{ guest: "stopped" }, {}]);
  const id = (await backupsOf(name))[0]?.id ?? "";
  const cwd = await mkdtemp(join(root, "unpacked-"));
  execFileSync("tar", ["--zstd", "-xf", join(store(), id, "disks.tar.zst")], { cwd });
  expect(execFileSync("head", ["-c", "8", "disk-0"], { cwd, encoding: "utf8" })).toBe(LAST_WORDS);
}

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  ({ root } = fleet);
  const images: object[] = [{ name: "writer", command: ["sh", "-c", writer("$DISK_0_PATH")] }];
  if (HAS_CONTAINERS)
    images.push({ name: "box", kind: "container", image: makeRootArchive(root), command: CONTAINER_COMMAND });
  await mkdir(join(root, "store"));
  agent = await fleet.add({
    MUSTER_IMAGES: JSON.stringify(images),
    MUSTER_DATABASE_BACKUP_PATH: join(root, "store"),
  });
  await agent.start();
  await formCluster([agent]);
});
afterAll(() => stack.disposeAsync());

test.each([
  ["resized", "scaling-groups resize resized 0"],
  ["updated", "scaling-groups update updated --memory 192M"],
  ["deleted", "scaling-groups delete deleted"],
])("a group that is %s loses a disk only by force, and after a final backup", async (name, command) => {
  await apply({ scaling_groups: { [name]: { ...PROGRAM, size: 1, update: { min_healthy_s: 0 } } } });
  await untilBackedUp(`${name}-1`);
  await expect(typed(`muster ${command}`)).rejects.toThrow("--force");
  expect(await typed(`muster ${command} --dry-run`)).toMatch(/A final backup is kept.*needs --force/s);
  await typed(`muster ${command} --force`);
  await expectFinalBackup(`${name}-1`);
  // It expires only if it names its group.
  const id = (await backupsOf(`${name}-1`))[0]?.id ?? "";
  expect(JSON.parse(await readFile(join(store(), id, "backup.json"), "utf8"))).toHaveProperty("group");
});

test.each([
  ["gone", "instances delete gone"],
  ["fresh", "instances reinstall fresh"],
])("the instance %s loses its disk only by force, and after a final backup", async (name, command) => {
  await apply({ instances: { [name]: PROGRAM } });
  await untilBackedUp(name);
  await expect(typed(`muster ${command}`)).rejects.toThrow("--force");
  await typed(`muster ${command} --force`);
  await expectFinalBackup(name);
});

test("the Ganeti and Senlin APIs need no force, and take a final backup too", async () => {
  await apply({ instances: { ganeti: PROGRAM }, scaling_groups: { senlin: { ...PROGRAM, size: 1 } } });
  for (const name of ["ganeti", "senlin-1"]) await untilBackedUp(name);
  expect(
    (await agent.call("/muster/v1/dry-run/2/instances/ganeti", { method: "DELETE", auth: AUTH })).json,
  ).toMatchObject({
    losses: [{ needs_force: false }],
  });
  await agent.call("/2/instances/ganeti", { method: "DELETE", auth: AUTH });
  await agent.post("/clustering/v1/clusters/senlin/actions", { scale_in: { count: 1 } });
  for (const name of ["ganeti", "senlin-1"]) await expectFinalBackup(name);
});

test("a disk stays while its final backup fails, until the user does without", async () => {
  await apply({ instances: { stuck: PROGRAM, patient: PROGRAM } });
  for (const name of ["stuck", "patient"]) await untilBackedUp(name);
  await rename(store(), `${store()}.away`);
  await writeFile(store(), "");
  for (const name of ["stuck", "patient"])
    await expect(typed(`muster instances delete ${name} --force`)).rejects.toThrow("--no-backup");
  await expect.poll(() => typed("muster status || true"), LONG).toContain("final backup of instance stuck");
  await expect(typed("muster instances delete stuck --no-backup")).rejects.toThrow(
    "No final backup is taken",
  );
  await typed("muster instances delete stuck --no-backup --force");
  await rm(store());
  await rename(`${store()}.away`, store());
  await typed("muster instances delete patient --force");
  await expectFinalBackup("patient");
  expect(await backupsOf("stuck")).toHaveLength(1);
});

test.runIf(HAS_CONTAINERS).each([
  ["instances", "single", "single"],
  ["scaling_groups", "pool", "pool-1"],
])(
  "a volume that --prune removes from one of the %s is restored from its final backup",
  async (section, name, instance) => {
    const box = { image: "box", memory: "256M", params: { do: writer("/b/note") } };
    const size = section === "instances" ? {} : { size: 1, update: { min_healthy_s: 0 } };
    const manifest = (volumes: object) => ({ [section]: { [name]: { ...box, ...size, volumes } } });
    await apply({ [section]: {} }, "--prune --force");
    await apply(manifest({ "/a": "1G", "/b": "1G" }));
    await untilBackedUp(instance);
    await expect(apply(manifest({ "/a": "1G" }), "--prune")).rejects.toThrow("--force");
    await apply(manifest({ "/a": "1G" }), "--prune --force");
    expect(await backupsOf(instance)).toMatchObject([{ guest: "stopped" }, {}]);
    await apply(manifest({ "/a": "1G", "/b": "1G" }));
    await typed(`muster instances restore ${instance} --force`);
    await expect.poll(() => typed(`muster logs ${instance}`), LONG).toContain(`found: ${LAST_WORDS}.`);
  },
);
