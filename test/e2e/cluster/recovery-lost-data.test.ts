import { cp, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import type { Issue } from "#shared/model/issues.ts";
import { RedisClient, TarantoolClient } from "#test/integration/engines/database-clients.ts";
import {
  formCluster,
  killProcessesUnder,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";

// Recovers a cluster on new hosts from a registry backup and database backups alone, and runs the remedies of status.

const LONG = { timeout: 90_000, interval: 200 };
const ENV = { MUSTER_IMAGES: JSON.stringify([{ name: "idle", command: ["sleep", "100000"] }]) };
const stack = new AsyncDisposableStack();
const before = new Map<string, DatabaseAccess>();
let host: AgentProcess;
let root: string;

const typed = (script: string) => runShellOn(host, script, root);
const shown = async (name: string) =>
  JSON.parse(await typed(`muster databases show ${name} --json`)) as DatabaseAccess;

async function criticalIssues(): Promise<Issue[]> {
  const { issues } = JSON.parse(await typed("muster status --json")) as { issues: Issue[] };
  return issues.filter(({ severity }) => severity === "critical");
}

/** Waits for a critical issue, runs the command that `pick` takes from it, and waits until the issue is gone. */
async function fix(kind: string, subject: string, pick = (issue: Issue) => issue.command): Promise<string> {
  const find = async () =>
    (await criticalIssues()).find((one) => one.kind === kind && one.subject === subject);
  const output = await typed(pick(await vi.waitUntil(find, LONG)));
  await expect.poll(find, LONG).toBeUndefined();
  return output;
}

async function clientOf({ engine, user, password }: DatabaseAccess) {
  const login = { name: user ?? "", password: password ?? "" };
  return engine === "redis" ? new RedisClient(login) : TarantoolClient.start(login);
}

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create({ env: ENV }));
  ({ root } = fleet);
  const old = [await fleet.add(), await fleet.add()] as const;
  [host] = old;
  await Promise.all(old.map((agent) => agent.start()));
  await formCluster(old);
  await writeFile(join(root, "app"), "#!/bin/sh\n");
  await typed(`
    muster databases create shop --replicas 2 --memory 64M --option maxclients=77
    muster databases create orders --replicas 2 --engine tarantool --durability safe
    muster databases create cache --replicas 1
    muster images add app --file app
    echo hush | muster secrets set api-key
    muster instances create running --image idle --disk 1G
    muster instances create stopped --image idle --disk 1G
    muster instances stop stopped
    echo 'scaling_groups: { farm: { image: idle, size: 1, disks: [{ name: data, size: 1G }] } }' | muster apply -f -`);
  for (const name of ["shop", "orders"]) {
    const database = await shown(name);
    before.set(name, database);
    await using client = await clientOf(database);
    await client.write(`${host.address}:${database.port}`, "key", name);
    await typed(`muster databases backup ${name}`);
  }
  await typed("muster backup save registry.backup");
  await Promise.all(old.map((agent) => agent.stop("SIGKILL")));
  await killProcessesUnder(root);

  host = await fleet.add();
  const second = await fleet.add();
  for (const { dir } of old)
    await cp(join(dir, "persist/databases"), join(host.dir, "persist/databases"), {
      recursive: true,
      filter: (path) => !path.includes("-cache."),
    }).catch(() => undefined);
  await Promise.all([host.start(), second.start()]);
  await typed(`muster recover --file ${root}/registry.backup --uid 1`);
  await runShellOn(second, `muster join --uid 2 ${await typed("muster token create")}`, root);
}, 600_000);
afterAll(() => stack.disposeAsync());

test.each(["shop", "orders"])("the database %s returns with its data and port", async (name) => {
  expect((await shown(name)).backup?.newest_ms).toBeTypeOf("number");
  expect(await fix("database_lost", name)).toContain(`${name} gets a new password`);
  const database = await shown(name);
  expect(database).toMatchObject({ port: before.get(name)?.port, promise: before.get(name)?.promise });
  expect(database.nodes.map(({ state }) => state)).toEqual(["writes", "follows"]);
  await using client = await clientOf(database);
  await client.write(`${host.address}:${database.port}`, "later", "x");
  expect(await client.read(`${host.address}:${database.port}`, "key")).toBe(name);
  expect(await typed("muster export")).toContain("maxclients");
});

test("a database without a backup can be deleted", async () => {
  await expect(typed("muster databases restore cache --force")).rejects.toThrow("has no backup");
  await fix("database_lost", "cache", ({ remedy }) => /`(.*)`/.exec(remedy)?.[1] ?? "");
});

test("an image's file can be uploaded again, and no other file", async () => {
  const other = mentioned("muster images upload FILE", { FILE: "registry.backup" });
  await expect(typed(other)).rejects.toThrow("no image has a file with the contents");
  await fix("image_file_lost", "app+1:app");
});

test("a secret whose key is lost can be set again", async () => {
  await fix("secret_lost", "api-key", ({ command }) => `echo hush | ${command}`);
});

test.each([
  ["running", "instance_unreachable"],
  ["stopped", "instance_disks_lost"],
])("a %s instance can be rebuilt", async (name, kind) => {
  await fix(kind, name);
});

test("a scaling group's instance can be replaced, which leaves no critical issue", async () => {
  const { subject = "" } = (await criticalIssues()).find((one) => one.kind === "instance_unreachable") ?? {};
  await fix("instance_unreachable", subject);
  await expect.poll(criticalIssues, LONG).toEqual([]);
});
