import { spawnSync } from "node:child_process";
import { appendFile, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import S3rver from "@20minutes/s3rver";
import { expect, test } from "vitest";

import type { BackupCoverage } from "#shared/contract/backup-coverage.ts";
import type { BackupList, DatabaseAccess } from "#shared/contract/databases.ts";
import { connectToPostgres } from "#test/integration/engines/postgres-fixture.ts";
import {
  formCluster,
  killProcessesUnder,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { mountAgentDisk } from "#test/support/fleet/agent-disk.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { printed } from "#test/support/manual/doc-commands.ts";

const SEGMENT_MIB = 16;
const LONG = { timeout: 180_000, interval: 500 };
const HAS_TOOLS = ["age", "pgbackrest"].every((name) => spawnSync(name, ["--version"]).error === undefined);

const newKey = (): string => spawnSync("age-keygen", { encoding: "utf8" }).stdout;

/** Starts a cluster of one host with the database `shop`, whose first backup is in a bucket. */
async function startShop(stack: AsyncDisposableStack, diskMib?: number) {
  const fleet = stack.use(await TestFleet.create());
  const { root } = fleet;
  const [directory, key, s3Key] = [join(root, "bucket"), join(root, "backup.key"), join(root, "s3.key")];
  await writeFile(key, newKey());
  await writeFile(s3Key, "S3RVER:S3RVER\n");
  const port = await freePort();
  const configureBuckets = [{ name: "backups" }];
  let server: S3rver | null = null;
  const bucket = {
    run: () =>
      (server = new S3rver({ address: "127.0.0.1", port, silent: true, directory, configureBuckets })).run(),
    close: async () => {
      await server?.close();
      server = null;
    },
  };
  await bucket.run();
  stack.defer(bucket.close);
  const endpoint = `http://127.0.0.1:${port}`;
  const addHost = async (): Promise<AgentProcess> => {
    const host = await fleet.add({
      MUSTER_DATABASE_BACKUP_S3_ENDPOINT: endpoint,
      MUSTER_DATABASE_BACKUP_S3_BUCKET: "backups",
      MUSTER_DATABASE_BACKUP_S3_KEY_FILE: s3Key,
      MUSTER_DATABASE_BACKUP_ENCRYPTION_KEY_FILE: key,
    });
    if (diskMib !== undefined) await mountAgentDisk(stack, host, diskMib);
    await host.start();
    return host;
  };
  const host = await addHost();
  await formCluster([host]);
  const shop = clientOf(host);
  await shop.run("muster databases create shop --engine postgres --disk 1G");
  await expect.poll(shop.spans, LONG).toHaveLength(1);
  const recover = `muster recover --s3-endpoint ${endpoint} --s3-bucket backups --s3-key-file ${s3Key} --backup-key-file ${key}`;
  return { ...shop, host, addHost, bucket, key, recover, stored: join(directory, "backups/muster") };
}

function clientOf(host: AgentProcess) {
  const run = (script: string) => runShellOn(host, script);
  const json = async <T>(command: string) => JSON.parse(await run(`muster ${command} --json`)) as T;
  const connect = async (name = "shop") => {
    const { user, password, port } = await json<DatabaseAccess>(`databases show ${name}`);
    return connectToPostgres(`postgresql://${user}:${password}@${host.address}:${port}/${name}`);
  };
  return {
    run,
    connect,
    backups: async (name = "shop") =>
      (await json<BackupList>("databases backups")).backups.filter(({ called }) => called === name),
    spans: async () =>
      (await json<BackupCoverage>("backup list")).data.find(({ name }) => name === "shop")?.spans ?? [],
    read: async (name?: string): Promise<string | null> => {
      await using session = await connect(name);
      return await session.read("key");
    },
    /** Writes 100 MB of WAL in each round, and keeps no data. */
    writeWal: async (rounds: number): Promise<void> => {
      await using session = await connect();
      await session.client.query(
        "CREATE TABLE filler (text text); ALTER TABLE filler ALTER text SET STORAGE EXTERNAL",
      );
      const fill = {
        text: "TRUNCATE filler; INSERT INTO filler VALUES (repeat('x', 100000000))",
        query_timeout: LONG.timeout,
      };
      for (let round = 0; round < rounds; round += 1) await session.client.query(fill);
      await session.client.query("DROP TABLE filler");
    },
    /** Returns a time between this write and the next. */
    write: async (value: string, name?: string): Promise<string> => {
      await using session = await connect(name);
      await session.write("key", value);
      return new Date(Date.now() + 1).toISOString();
    },
  };
}

async function filesUnder(directory: string): Promise<string[]> {
  return (await readdir(directory, { recursive: true })).toSorted();
}

test.runIf(HAS_TOOLS)(
  "a database is copied and restored to any moment, also after a restore, a new key and its deletion",
  async () => {
    await using stack = new AsyncDisposableStack();
    const { run, read, write, backups, spans, key, stored } = await startShop(stack);
    const first = await write("first");
    await run(`muster databases create early --from shop --replicas 1`);
    expect(await read("early")).toBe("first");
    await run("muster databases delete early --no-backup --force");
    await appendFile(key, newKey());
    const second = await write("second");
    await write("a secret");
    await expect(run("muster databases restore shop --at '1h ago' --force")).rejects.toThrow(
      "cover only the time from",
    );
    expect(await read()).toBe("a secret");

    expect(await run(printed("RESTORE", "muster backup list", { "14:05": second }))).toContain(
      "shop can be restored to any moment from",
    );
    expect([await read("copy"), await read()]).toEqual(["second", "second"]);

    // The copy and the restored database each begin an archive of their own.
    const original = (await backups()).at(-1)?.id ?? "";
    const archived = await filesUnder(join(stored, "wal", original));
    await write("in the copy", "copy");
    await run("muster databases backup copy");
    await expect.poll(spans, LONG).toHaveLength(2);
    const restoredOnce = await write("after the restore");
    await run(`muster databases restore shop --at ${first} --force`);
    expect(await read()).toBe("first");
    await run(`muster databases restore shop --at ${restoredOnce} --force`);
    expect(await read()).toBe("after the restore");
    expect(await filesUnder(join(stored, "wal", original))).toEqual(archived);
    const objects = archived.filter(
      (name) => name.endsWith("S3rver_object") && !name.includes("backup.json"),
    );
    expect(objects).not.toEqual([]);
    for (const name of objects)
      expect(await readFile(join(stored, "wal", original, name), "latin1")).toMatch(/^age-encryption/);

    const [{ replicaset } = expect.unreachable()] = await backups();
    await write("final");
    await run("muster databases delete shop --force; muster databases create shop --from shop");
    expect(await read()).toBe("final");
    await run(`muster backup delete-leftovers database/${replicaset} --force`);
    expect(
      (await filesUnder(stored)).filter((name) => name.includes(original) && name.includes("S3rver")),
    ).toEqual([]);
  },
  900_000,
);

test.runIf(HAS_TOOLS)(
  "a dropped database is restored, and a restore that the application cannot query fails",
  async () => {
    await using stack = new AsyncDisposableStack();
    const { run, read, write, connect, host } = await startShop(stack);
    const { user, password, port }: DatabaseAccess = JSON.parse(
      await run("muster databases show shop --json"),
    );
    const psql = `PGPASSWORD=${password} psql -X -h ${host.address} -p ${port} -U ${user} postgres -c`;
    const restore = (at: string) => run(`muster databases restore shop --at ${at} --force`);
    // No transaction has ended between the backup and this time.
    const empty = new Date().toISOString();
    const written = await write("kept");
    await run(`${psql} 'DROP DATABASE shop WITH (FORCE)'`);
    await restore(written);
    expect(await read()).toBe("kept");
    await restore(empty);
    await using session = await connect();
    expect((await session.client.query("SELECT FROM pg_stat_user_tables")).rowCount).toBe(0);

    await run("muster databases backup shop");
    await run(`${psql} 'REVOKE CONNECT ON DATABASE shop FROM shop, PUBLIC'`);
    await expect(run("muster databases restore shop --force")).rejects.toThrow(
      /the login shop cannot query it: permission denied for database/,
    );
  },
  900_000,
);

test.runIf(HAS_TOOLS)(
  "an unreachable bucket is an issue, and its return completes the archive from the WAL that was held",
  async () => {
    await using stack = new AsyncDisposableStack();
    const { run, read, write, writeWal, spans, bucket } = await startShop(stack);
    await bucket.close();
    await write("unarchived");
    await expect
      .poll(() => run("muster status"), LONG)
      .toMatch(/its writes since \S+ are not archived: .*ECONNREFUSED/);

    await writeWal(6);
    const inOutage = await write("in the outage");
    const lastMs = Date.parse(await write("last"));

    await bucket.run();
    await expect.poll(async () => (await spans())[0]?.until_ms, LONG).toBeGreaterThan(lastMs);
    expect(await spans()).toHaveLength(1);
    await expect.poll(() => run("muster status"), LONG).not.toContain("Backup of database");
    await run(`muster databases restore shop --at ${inOutage} --force`);
    expect(await read()).toBe("in the outage");
  },
  900_000,
);

// Mounting needs root.
test.runIf(HAS_TOOLS && process.getuid?.() === 0)(
  "WAL that outgrows its part of the disk leaves a gap, and the bucket's return brings a new backup",
  async () => {
    await using stack = new AsyncDisposableStack();
    const diskMib = 2400;
    const { run, read, write, writeWal, spans, bucket, host } = await startShop(stack, diskMib);
    await bucket.close();
    await writeWal(14);
    await expect.poll(() => run("muster status"), LONG).toContain("its archive has a gap from");
    const segments = async () => (await readdir(join(host.dir, "databases/shop/data/pg_wal"))).length;
    await expect.poll(segments, LONG).toBeLessThan(diskMib / 2 / SEGMENT_MIB);
    const inGap = await write("in the gap");

    await bucket.run();
    await expect.poll(spans, LONG).toHaveLength(2);
    await expect.poll(() => run("muster status"), LONG).not.toContain("Backup of database");
    await expect(run(`muster databases restore shop --at ${inGap} --force`)).rejects.toThrow(
      /from .* to .*, and from/,
    );
    await run("muster databases create copy --from shop");
    expect(await read("copy")).toBe("in the gap");
  },
  900_000,
);

test.runIf(HAS_TOOLS)(
  "after the loss of all hosts, a rehearsal and a recovery restore the last archived commit, and leave the archive alone",
  async () => {
    await using stack = new AsyncDisposableStack();
    const { run, write, spans, host, addHost, recover, stored } = await startShop(stack);
    const early = await write("early");
    const lastMs = Date.parse(await write("last"));
    await run("echo x | muster secrets set marker");
    await expect.poll(async () => (await spans())[0]?.until_ms, LONG).toBeGreaterThan(lastMs);
    await host.stop("SIGKILL");
    await killProcessesUnder(host.dir);
    const before = await filesUnder(stored);

    const rehearsalHost = await addHost();
    const rehearsal = clientOf(rehearsalHost);
    await rehearsal.run(`${recover} --rehearsal`);
    await expect
      .poll(() => rehearsal.run(`muster databases restore shop --at ${early} --force`), LONG)
      .toContain("was restored");
    expect(await rehearsal.read()).toBe("early");
    await rehearsal.write("rehearsed");
    await rehearsal.run("muster databases create copy --from shop");
    expect(await rehearsal.read("copy")).toBe("last");
    await expect(rehearsal.run("muster databases backup shop")).rejects.toThrow("is a rehearsal");
    expect(await filesUnder(stored)).toEqual(before);
    await rehearsalHost.stop("SIGKILL");
    await killProcessesUnder(rehearsalHost.dir);

    const recovered = clientOf(await addHost());
    await recovered.run(recover);
    await expect
      .poll(() => recovered.run("muster backup restore-lost --force"), LONG)
      .toContain("restored database shop");
    expect(await recovered.read()).toBe("last");
    await expect.poll(recovered.spans, LONG).toHaveLength(2);
    const [own, inherited] = await recovered.backups();
    expect([own?.owner, inherited?.owner]).toEqual(["own", "ancestor"]);
    const isInherited = (name: string): boolean => name.includes(inherited?.id ?? "");
    expect((await filesUnder(stored)).filter(isInherited)).toEqual(before.filter(isInherited));
  },
  900_000,
);
