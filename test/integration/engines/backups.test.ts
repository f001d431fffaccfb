import type { ChildProcess } from "node:child_process";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { rmSync } from "node:fs";
import { mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";

import { AdminConsole } from "#agent/databases/engines/tarantool/admin-console.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { fetchBackup } from "#agent/lib/backup-store/download.ts";
import { DirectoryStore } from "#agent/lib/backup-store/directory-store.ts";
import { verifyDump } from "#agent/databases/backups/verify-dump.ts";
import { runEngine } from "#agent/databases/engines/run-sandboxed.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import { BACKUP_TASK } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { TarantoolClient, RedisClient, type TestClient } from "./database-clients.ts";
import { SET, TestHosts, type TestHost } from "./database-hosts-fixture.ts";
import { DATABASE_BACKUPS } from "#agent/databases/backups/peer-transfer.ts";

const LONG = { timeout: 40_000, interval: 100 };
const { signal } = new AbortController();

describe.each([
  ["tarantool", () => TarantoolClient.start(APPLICATION)],
  ["redis", async () => new RedisClient(APPLICATION)],
] as const)("a replica set with %s", (engine, makeClient) => {
  const stack = new AsyncDisposableStack();
  let all: TestHosts;
  let client: TestClient;
  let [a, b] = [] as unknown as [TestHost, TestHost];
  const storeOf = (host: TestHost) =>
    new DirectoryStore(DATABASE_BACKUPS, { directory: host.backups, dataDir: host.setting.workDir });
  /** The replica's only backup, and the result of the task that made it. */
  let first: DatabaseBackup;
  let firstResult: unknown;

  async function formSet(hosts: TestHosts): Promise<[TestHost, TestHost]> {
    const [primary, replica] = hosts.hosts as [TestHost, TestHost];
    await hosts.apply(primary);
    await vi.waitFor(() => client.write(primary.address, "first", "x"), LONG);
    await vi.waitFor(async () => expect(await client.read(replica.address, "first")).toBe("x"), LONG);
    return [primary, replica];
  }

  beforeAll(async () => {
    all = stack.use(await TestHosts.start(engine, 2));
    client = stack.use(await makeClient());
    [a, b] = await formSet(all);
    firstResult = await b.runTask(BACKUP_TASK, 7);
    first = (await storeOf(b).list())[0] as DatabaseBackup;
  }, 120_000);
  afterAll(() => stack.disposeAsync(), 60_000);

  test("a backup task on a replica is idempotent and produces a loadable backup", async () => {
    expect(await b.runTask(BACKUP_TASK, 7)).toEqual(firstResult);
    const backups = await storeOf(b).list();
    expect(backups).toMatchObject([
      {
        replicaset: SET,
        node: b.setting.name,
        engine,
        checked: "opened",
        job: 7,
        ...(firstResult as object),
      },
    ]);
    const directory = join(b.backups, "fetched");
    await fetchBackup(storeOf(b), first, directory, signal);
    const dump = { ...first, directory, files: first.files.map(({ name }) => name) };
    expect(await verifyDump(dump, { scratch: join(b.backups, "scratch"), signal })).toBe("opened");
    expect(await readdir(b.setting.workDir)).not.toContain("muster-backup");
  }, 60_000);

  if (engine === "redis")
    test("a verification fails, and does not block later backups, when its database is deleted meanwhile", async () => {
      const scratch = join(b.backups, "vanishing");
      // Delete the dump after the `check-rdb` run, just before the verifying Redis starts.
      const onProcess = (message: unknown): void => {
        const { process: child } = message as { readonly process: ChildProcess };
        if (former?.spawnargs.some((word) => word.endsWith("check-rdb")) === true)
          rmSync(join(scratch, "dump.rdb"), { force: true });
        former = child;
      };
      let former: ChildProcess | undefined;
      subscribe("child_process", onProcess);
      onTestFinished(() => void unsubscribe("child_process", onProcess));
      const dump = {
        ...first,
        directory: join(b.backups, first.id),
        files: first.files.map(({ name }) => name),
      };
      await expect(verifyDump(dump, { scratch, signal: AbortSignal.timeout(30_000) })).rejects.toThrow(
        "was removed",
      );
    }, 60_000);

  if (engine === "tarantool")
    test.each(["note", "../note"])(
      "a file outside its directory is not backed up as %s",
      async (name) => {
        const { workDir } = b.setting;
        await writeFile(join(workDir, "../note"), "private");
        const program = `local name, start = ..., box.backup.start
        require('fio').symlink('../note', 'note')
        box.backup.start = function() box.backup.start = start return {name, unpack(start())} end
        return require('digest').base64_encode('true')`;
        await new AdminConsole(new SystemClock(), join(workDir, "admin.sock")).run(
          program,
          [name, {}],
          10_000,
        );
        await expect(b.runTask(BACKUP_TASK, 20)).rejects.toThrow("outside");
      },
      60_000,
    );

  test("two backups requested in the same second are both stored", async () => {
    vi.spyOn(all.clock, "now").mockReturnValue(all.clock.now());
    const taskResult = await Promise.all([8, 9].map((job) => a.runTask(BACKUP_TASK, job)));
    vi.restoreAllMocks();
    const ids = taskResult.map((one) => (one as { readonly id: string }).id);
    expect(new Set(ids).size).toBe(2);
    expect((await storeOf(a).list()).map(({ id }) => id)).toEqual(expect.arrayContaining(ids));
    for (const id of ids) await storeOf(a).remove(id);
  }, 60_000);

  test("another cluster's backup with the same set and job number is neither reused nor expired", async () => {
    const store = storeOf(a);
    const foreign = "2020-01-01T000000Z-host-shop.0123456789";
    const expired = first.id.replace(/^\d+/, "2020");
    const source = { directory: join(b.backups, first.id), files: first.files.map(({ name }) => name) };
    await store.save({ ...source, manifest: { ...first, id: foreign, at: 1, job: 10 } }, signal);
    await store.save({ ...source, manifest: { ...first, id: expired, at: 1 } }, signal);
    const { id } = (await a.runTask(BACKUP_TASK, 10)) as { readonly id: string };
    expect(await readdir(a.backups)).toEqual([foreign, id]);
    for (const one of [foreign, id]) await store.remove(one);
  }, 60_000);

  test("a corrupted backup can be neither fetched nor opened", async () => {
    const name = first.files.find((file) => /\.(?:snap|rdb)$/.test(file.name))?.name ?? "";
    const path = join(b.backups, first.id, name);
    const data = await readFile(path);
    onTestFinished(() => writeFile(path, data));
    await writeFile(path, Buffer.from(data).fill("?", Math.floor(data.length / 2)));
    await expect(fetchBackup(storeOf(b), first, join(b.backups, "again"), signal)).rejects.toThrow("damaged");
    const dump = {
      ...first,
      directory: join(b.backups, first.id),
      files: first.files.map((file) => file.name),
    };
    const options = { scratch: join(b.backups, "corrupted"), signal };
    await expect(verifyDump(dump, options)).rejects.toThrow("cannot be opened");
  }, 60_000);

  // Scheduled backups take a minute to test and are engine-independent, so only Redis is tested.
  test.skipIf(engine === "tarantool")(
    "a scheduled backup runs on a replica and appears in the status",
    async () => {
      await using own = await TestHosts.start(engine, 2);
      const [c, d] = await formSet(own);
      own.backupEveryMs = 3_600_000;
      for (const host of [c, d]) {
        await host.stop();
        await host.start();
      }
      await vi.waitFor(
        async () => {
          const { backup } = await d.status();
          expect(backup).toMatchObject({ isLate: false, error: null, newestMs: expect.any(Number) });
        },
        { ...LONG, timeout: 100_000 },
      );
      const stored = [...(await storeOf(c).list()), ...(await storeOf(d).list())];
      expect(stored).toHaveLength(1);
      const primary = own.hosts.find(({ uuid }) => uuid === own.registry.state.masters.get(SET)?.node);
      expect(stored[0]?.node).not.toBe(primary?.setting.name);
    },
    120_000,
  );
});

test("damage to Tarantool's files is found without loading them", async () => {
  const directory = await mkdtemp(join(tmpdir(), "muster-snapshot-"));
  onTestFinished(() => rm(directory, { recursive: true }));
  // A Tarantool built without telemetry rejects the option that disables it.
  const program = `local cfg = {checkpoint_count = 1, log_level = 1, feedback_enabled = false}
    local _, err = pcall(box.cfg, cfg)
    if tostring(err):find('feedback_enabled') then cfg.feedback_enabled = nil end
    box.cfg(cfg)
    for _, engine in ipairs({'memtx', 'vinyl'}) do
      local space = box.schema.space.create(engine, {engine = engine})
      space:create_index('id')
      for id = 1, 500 do space:insert({id, require('digest').urandom(10000)}) end
    end
    box.snapshot()
    io.write(table.concat(box.backup.start(), ' '))
    os.exit()`;
  const files = (await runEngine(["tarantool", "-e", program], { cwd: directory, signal })).split(" ");
  const dump = { engine: "tarantool", directory, files, memoryBytes: 2 ** 50 } as const;
  const check = () => verifyDump(dump, { scratch: join(directory, "scratch"), signal });
  expect(await check()).toBe("read");
  for (const ending of [".snap", ".run"]) {
    const path = join(directory, files.find((name) => name.endsWith(ending)) ?? "");
    const intact = await readFile(path);
    for (const damaged of [Buffer.from(intact).fill(0, 500_000, 500_016), intact.subarray(0, 500_000)]) {
      await writeFile(path, damaged);
      await expect(check()).rejects.toThrow(`${ending} is damaged`);
    }
    await writeFile(path, intact);
  }
}, 60_000);
