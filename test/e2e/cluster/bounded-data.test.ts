import { existsSync } from "node:fs";
import { mkdir, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, expect, test } from "vitest";

import type { ImageList } from "#shared/contract/images-and-secrets.ts";
import type { Leftover } from "#shared/model/leftovers.ts";
import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";

const LONG = { timeout: 90_000, interval: 500 };
const stack = new AsyncDisposableStack();
let own: AgentProcess;
let other: AgentProcess;
let root: string;

const typed = (script: string) => runShellOn(own, script, root);

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create({ env: { MUSTER_TRIAL: "on" } }));
  ({ root } = fleet);
  [own, other] = [await fleet.add(), await fleet.add()];
  await Promise.all([own.start(), other.start()]);
  await formCluster([own, other]);
}, 120_000);
afterAll(() => stack.disposeAsync());

test("releases leave ten unused versions, and the one that a rollback needs", async () => {
  await typed(`muster images add web -- sleep 600
    release() { echo "{images: {web: {command: [sleep, '$1']}}$2}" | muster apply -f -; }
    group=', scaling_groups: {web: {image: web, size: 1, memory: 64M, update: {min_healthy_s: 0}}}'
    release 602 "$group"; release 603 "$group"
    for n in $(seq 604 615); do release $n ''; done`);
  const versions = async () =>
    (JSON.parse(await typed("muster images --json")) as ImageList).images.map(({ version }) => version);
  await expect.poll(versions, LONG).toEqual([1, 2, 3, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]);
  await typed("muster scaling-groups rollback web");
  await typed(mentioned("muster config set image_retention=on"));
}, 300_000);

test("leftovers are listed, summed up in status, and deleted only on confirmation", async () => {
  const databases = join(other.dir, "databases");
  await mkdir(join(databases, "old.former~1"), { recursive: true });
  await writeFile(join(databases, "old.former~1", "dump.rdb"), Buffer.alloc(2 ** 20, 1));
  await symlink(root, join(databases, "link.former"));
  await typed(`muster databases create shop --replicas 1
    muster databases create kept.former --replicas 2; muster databases backup kept.former
    muster databases backup shop; muster databases delete shop --force
    muster images add idle -- sleep 999
    muster instances create box --image idle --disk 1G; muster instances export box --to ${other.name} --yes`);
  const listed = async () =>
    (JSON.parse(await typed("muster backup leftovers --json")) as { leftovers: Leftover[] }).leftovers;
  const all = await listed();
  expect(all.map(({ kind, of }) => `${kind} ${of}`)).toEqual(["former old", "database shop", "export box"]);
  expect(await typed(mentioned("muster backup leftovers"))).toMatch(/old\.former~1 +old +\S+ +1\.0 MiB/);
  await expect
    .poll(() => typed("muster status"), LONG)
    .toMatch(/1\.0 MiB in 1 former replica, .* in backups of 1 deleted database, .* in 1 export/);

  const deletion = mentioned("muster backup delete-leftovers ID", { ID: all.map(({ id }) => id).join(" ") });
  expect(await typed(`${deletion} --dry-run`)).toMatch(
    /deletes the last \d backups of the deleted database shop/,
  );
  await expect(typed(deletion)).rejects.toThrow(/permanently deletes the export of box[^]*use --force/);
  await expect(
    typed(`muster backup delete-leftovers former/${other.name}/kept.former --force`),
  ).rejects.toThrow("see `muster backup leftovers`");
  expect(await listed()).toEqual(all);

  await typed(`${deletion} --force`);
  expect([await listed(), existsSync(join(databases, "old.former~1"))]).toEqual([[], false]);
  expect(await typed("muster databases backups")).toContain("kept.former");
  await expect.poll(() => typed("muster status"), LONG).not.toContain("Leftovers");
}, 300_000);
