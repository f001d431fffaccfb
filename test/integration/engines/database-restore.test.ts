import { execFileSync } from "node:child_process";
import { cp, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import { BACKUP_TASK } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { printed } from "#test/support/manual/doc-commands.ts";
import { RedisClient, TarantoolClient, type TestClient } from "./database-clients.ts";
import { SET, TestHosts, type TestHost } from "./database-hosts-fixture.ts";

const LONG = { timeout: 60_000, interval: 100 };

describe.each([
  ["tarantool", () => TarantoolClient.start(APPLICATION)],
  ["redis", async () => new RedisClient(APPLICATION)],
] as const)("a backup of %s", (engine, makeClient) => {
  const stack = new AsyncDisposableStack();
  let client: TestClient;
  let [a, b] = [] as unknown as [TestHost, TestHost];
  let backup: string;

  const untilRead = (at: TestHost, key: string, value: string | null) =>
    vi.waitFor(async () => expect(await client.read(at.address, key)).toBe(value), LONG);
  const untilWritten = (at: TestHost, key: string) =>
    vi.waitFor(() => client.write(at.address, key, "x"), LONG);

  /** Forms a set with `a` as its primary, and gives both hosts a backup that has the key "first". */
  async function formBackedUpSet(all: TestHosts) {
    const [a, b] = all.hosts as [TestHost, TestHost];
    await all.apply(a);
    await untilWritten(a, "first");
    await untilRead(b, "first", "x");
    const { id: backup } = (await b.runTask(BACKUP_TASK, 1)) as { id: string };
    await cp(join(b.backups, backup), join(a.backups, backup), { recursive: true });
    return { a, b, backup };
  }

  // Tests that stop an agent form their own set instead of using this one.
  beforeAll(async () => {
    client = stack.use(await makeClient());
    ({ a, b, backup } = await formBackedUpSet(stack.use(await TestHosts.start(engine, 2))));
  }, 90_000);
  afterAll(() => stack.disposeAsync(), 60_000);

  test("replaces the set's data, and each node keeps a copy of its old data", async () => {
    await untilWritten(a, "late");
    await untilRead(b, "late", "x");
    const result = await a.restore(backup, b, 2);
    expect(await client.read(a.address, "first")).toBe("x");
    expect(await client.read(a.address, "late")).toBeNull();
    await untilRead(b, "late", null);
    await untilRead(b, "first", "x");
    await untilWritten(a, "after");
    await untilRead(b, "after", "x");
    for (const host of [a, b]) {
      // The data may be readable before the agent has finished the restore.
      await vi.waitFor(async () => expect((await host.status()).error).toBeNull(), LONG);
      const { copies: replicas = [] } = await host.status();
      expect([replicas.length, replicas[0]?.reason]).toEqual([1, expect.stringContaining("backup")]);
    }
    // Repeating the task for the same job, as after an agent restart, is a no-op.
    expect(await a.restore(backup, b, 2)).toEqual(result);
    expect(await client.read(a.address, "after")).toBe("x");
  }, 120_000);

  test("also replaces the data of a host that was down during the restore", async () => {
    await using all = await TestHosts.start(engine, 2);
    const { a, b, backup } = await formBackedUpSet(all);
    await untilWritten(a, "gone");
    await untilRead(b, "gone", "x");
    await b.stop();
    b.signal("SIGKILL");
    await a.restore(backup, a, 3);
    await b.start();
    await untilRead(b, "gone", null);
    await untilRead(b, "first", "x");
    expect(await client.read(a.address, "gone")).toBeNull();
  }, 120_000);

  test("is restored completely despite an agent restart", async () => {
    await using all = await TestHosts.start(engine, 2);
    const { a, b, backup } = await formBackedUpSet(all);
    await untilWritten(a, "lost");
    await untilRead(b, "lost", "x");
    const ordered = new Promise<void>((resolve) => {
      const watch = all.registry.onChange(() => {
        if (all.registry.state.masters.get(SET)?.restore?.job !== 5) return;
        watch[Symbol.dispose]();
        resolve();
      });
    });
    void b.restore(backup, a, 5).catch(() => {});
    await ordered;
    await b.stop();
    await b.start();
    await untilRead(b, "lost", null);
    await untilWritten(b, "new");
    await untilRead(a, "new", "x");
    await untilRead(a, "lost", null);
  }, 120_000);

  test("is rejected before any change if incompatible, too large or missing", async () => {
    await untilWritten(a, "new");
    const path = join(b.backups, backup, "backup.json");
    const text = await readFile(path, "utf8");
    const about = JSON.parse(text) as object;
    const refused = async (changes: object, reason: string, job: number) => {
      await writeFile(path, JSON.stringify({ ...about, ...changes }));
      await expect(a.restore(backup, b, job)).rejects.toThrow(reason);
      await writeFile(path, text);
    };
    await refused(
      { engine: engine === "redis" ? "tarantool" : "redis" },
      `but this database runs ${engine}`,
      6,
    );
    await refused({ engineVersion: "99.1.2" }, "upgrade the database first", 7);
    if (engine === "redis") expect(about).toHaveProperty("product");
    await refused({ bytes: 1e15 }, "free up space", 8);
    if (engine === "tarantool") await refused({ memoryBytes: 1e15 }, "raise the limit first", 9);
    await expect(a.restore("no-such-backup", b, 10)).rejects.toThrow("no-such-backup");
    expect(await client.read(a.address, "new")).toBe("x");
    await untilWritten(a, "still");
  }, 120_000);

  test("can seed another replica set", async () => {
    await using other = await TestHosts.start(engine, 2);
    const [c, d] = other.hosts as [TestHost, TestHost];
    await other.apply(c);
    await vi.waitFor(async () => expect((await d.status()).applied).toBe(1), LONG);
    await cp(join(a.backups, backup), join(d.backups, backup), { recursive: true });
    await c.restore(backup, d, 1);
    expect(await client.read(c.address, "first")).toBe("x");
    await untilRead(d, "first", "x");
    await untilWritten(c, "more");
    await untilRead(d, "more", "x");
  }, 120_000);

  test("can be restored into a single-node set", async () => {
    await using other = await TestHosts.start(engine, 1);
    const [only] = other.hosts as [TestHost];
    await other.apply(only);
    await untilWritten(only, "own");
    const { id } = (await only.runTask(BACKUP_TASK, 1)) as { id: string };
    await untilWritten(only, "late");
    await only.restore(id, only, 2);
    expect(await client.missing(only.address, ["own", "late"])).toEqual(["late"]);
    await untilWritten(only, "after");
  }, 120_000);

  test("is encrypted with the last key, and restored only with that key", async () => {
    await using all = await TestHosts.start(engine, 2);
    const { a: primary, b: replica } = await formBackedUpSet(all);
    const keyFile = join(replica.backups, "backup.key");
    const addKey = (): Promise<string> => {
      execFileSync("sh", ["-c", printed("BACKUPS", "(umask 077; age-keygen")], {
        cwd: replica.backups,
        stdio: "pipe",
      });
      return readFile(keyFile, "utf8");
    };
    await replica.stop();
    await replica.start({ encryptionKeyFile: keyFile });
    await expect(replica.runTask(BACKUP_TASK, 20)).rejects.toThrow("cannot be read (ENOENT)");
    const old = await addKey();
    await addKey();
    const { id } = (await vi.waitFor(() => replica.runTask(BACKUP_TASK, 21), LONG)) as { id: string };
    const names = (await readdir(join(replica.backups, id))).filter((name) => name !== "backup.json");
    const heads = names.map((name) =>
      execFileSync("age", ["-d", "-i", keyFile, join(replica.backups, id, name)]).toString("latin1", 0, 6),
    );
    expect(heads).toEqual([expect.stringMatching(/^(?:SNAP|REDIS|VALKEY)/)]);
    await untilWritten(primary, "after the backup");

    await expect(primary.restore(id, replica, 22)).rejects.toThrow("set database.backup_encryption_key_file");
    const rotated = await addKey();
    await writeFile(keyFile, old);
    await expect(replica.restore(id, replica, 23)).rejects.toThrow("the backup's key is not in");
    await writeFile(keyFile, `\uFEFF${rotated}`.replaceAll("\n", "\r\n"), "utf16le");
    await replica.restore(id, replica, 24);
    expect(await client.missing(replica.address, ["first", "after the backup"])).toEqual([
      "after the backup",
    ]);
  }, 120_000);
});
