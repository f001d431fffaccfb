import { readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { expect, test } from "vitest";

import type { BackupCoverage } from "#shared/contract/backup-coverage.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { RedisClient } from "#test/integration/engines/database-clients.ts";
import { formCluster, killProcessesUnder, TestFleet } from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";

const LONG = { timeout: 90_000, interval: 200 };
/** Prints what its disk begins with, and signs an empty one with its name. */
const SIGNER = `found=$(head -c 64 "$DISK_0_PATH" | tr -d '\\0'); echo "found: $found."
  [ -n "$found" ] || printf %s "$INSTANCE_NAME" 1<>"$DISK_0_PATH"; exec sleep 9999`;
const ENV = { MUSTER_IMAGES: JSON.stringify([{ name: "signer", command: ["sh", "-c", SIGNER] }]) };

test("one command restores all lost data, continues past a failure, and spares what is back", async () => {
  await using fleet = await TestFleet.create({ env: ENV });
  const { root } = fleet;
  const store = join(root, "store");
  const env = { MUSTER_DATABASE_BACKUP_PATH: store };
  let host = await fleet.add(env);
  const typed = (script: string) => runShellOn(host, script, root);
  const listed = async () => (JSON.parse(await typed("muster backup list --json")) as BackupCoverage).data;
  const namesIn = async (state: string) =>
    (await listed()).flatMap((one) => (one.state === state ? (one.group ?? one.name) : []));
  const withKey = async (name: string, value?: string) => {
    const { user, password, port } = JSON.parse(
      await typed(`muster databases show ${name} --json`),
    ) as DatabaseAccess;
    await using client = new RedisClient({ name: user ?? "", password: password ?? "" });
    if (value !== undefined) await client.write(`${host.address}:${port}`, "key", value);
    return await client.read(`${host.address}:${port}`, "key");
  };

  await host.start();
  await formCluster([host]);
  await typed(`muster config set database.backup_interval_h=0
    echo 'databases: { shop: { backup_interval_h: 1 }, orders: {}, cache: { backup_interval_h: 0 } }' | muster apply -f -`);
  for (const name of ["shop", "orders"]) await withKey(name, name);
  expect(await typed("muster export")).toContain("backup_interval_h: 1");
  await expect
    .poll(async () => (await listed()).find(({ name }) => name === "shop")?.newest, LONG)
    .toBeTruthy();
  const table = await typed(mentioned("muster backup list"));
  expect(table).toMatch(/cache +present +- +needs none/);
  expect(table).toMatch(/orders +present +- +none/);
  expect(table).toMatch(new RegExp(`shop +present +1 h +[\\d.]+ s +only on ${host.name}`));
  await expect.poll(() => typed("muster status"), LONG).toContain("Database orders has no recent backup");
  expect(await typed("muster status")).not.toMatch(/atabase cache/);
  expect(await typed("muster backup restore-lost")).toContain("no data is lost");

  for (const name of ["shop", "orders"]) await typed(`muster databases backup ${name}`);
  const signer = "image: signer, memory: 128M, disks: [1G]";
  await typed(
    `echo '{ instances: { solo: { ${signer} } }, scaling_groups: { farm: { size: 2, ${signer} } } }' | muster apply -f -`,
  );
  const instances = (await listed()).flatMap(({ kind, name }) => (kind === "instance" ? name : []));
  for (const name of instances) await typed(`muster instances snapshot ${name}`);
  await typed("muster backup save registry.backup");
  await host.stop("SIGKILL");
  await killProcessesUnder(root);
  host = await fleet.add(env);
  await host.start();
  await typed(`muster recover --file ${root}/registry.backup --uid 1`);

  await expect.poll(() => namesIn("lost"), LONG).toEqual(["cache", "orders", "shop", "farm", "farm", "solo"]);
  expect(await typed("muster backup restore-lost --dry-run")).toMatch(
    /shop +lost +1 h +[\d.]+ s[^]*solo:0 +lost +24 h[^]*5 backups/,
  );
  await expect(typed("muster backup restore-lost")).rejects.toThrow("Use --force");

  const id = (await listed()).find(({ name }) => name === "orders")?.newest?.id ?? "";
  const file = join(store, id, (await readdir(join(store, id))).find((name) => name !== "backup.json") ?? "");
  const content = await readFile(file);
  await writeFile(file, content.toReversed());
  await expect(typed("muster backup restore-lost --force")).rejects.toThrow("could not restore orders");
  expect(await withKey("shop")).toBe("shop");
  await withKey("shop", "later");
  for (const name of instances)
    await expect.poll(() => typed(`muster logs ${name}`), LONG).toContain(`found: ${name}.`);

  await writeFile(file, content);
  await expect.poll(() => namesIn("lost"), LONG).toEqual(["cache", "orders"]);
  expect(await typed(`${mentioned("muster backup restore-lost")} --force`)).toContain(
    "restored database orders",
  );
  expect([await withKey("shop"), await withKey("orders")]).toEqual(["later", "orders"]);

  const { uuid, newest } = (await listed()).find(({ name }) => name === "shop") ?? {};
  const response = await host.post(`/muster/v1/lost-data/${uuid}/restore`, { backup: newest?.id });
  expect(JSON.stringify(response)).toContain("its data is not lost");
}, 400_000);
