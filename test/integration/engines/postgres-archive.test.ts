import { spawnSync } from "node:child_process";
import { mkdtemp, open, readdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { LogShipper } from "#agent/databases/backups/log-shipper.ts";
import { openDatabaseStore, type DatabaseStore } from "#agent/databases/backups/log-store.ts";
import { replayLog } from "#agent/databases/backups/replay-log.ts";
import { PostgresArchive } from "#agent/databases/engines/postgres/archive/postgres-archive.ts";
import { fetchBackup } from "#agent/lib/backup-store/download.ts";
import { decrypt, encrypt, readKeys } from "#agent/lib/backup-store/encryption.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { logTargetOf, type Moment } from "#shared/databases/restore-moments.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { LogBatch } from "#shared/model/log-archive.ts";
import { POSTGRES_OPTIONS } from "#shared/model/postgres-options.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";
import type { PostgresReplica } from "./postgres-fixture.ts";
import { PostgresSet } from "./postgres-set-fixture.ts";

const HAS_TOOLS = ["age", "pgbackrest"].every((name) => spawnSync(name, ["--version"]).error === undefined);
const clock = new SystemClock();
const { signal } = new AbortController();

const archiveOf = (one: PostgresReplica) => new PostgresArchive({ clock, control: one.control }, one);

describe.runIf(HAS_TOOLS)("PostgreSQL's archive", { timeout: 180_000 }, () => {
  let root = "";
  let keyFile = "";
  let store: DatabaseStore;
  let set: PostgresSet;
  let isStoreDown = false;

  beforeEach(async () => {
    root = await mkdtemp(join(tmpdir(), "muster-archive-"));
    keyFile = join(root, "key");
    spawnSync("age-keygen", ["-o", keyFile]);
    const setting = {
      place: join(root, "store"),
      dataDir: root,
      keepMs: Infinity,
      encryptionKeyFile: keyFile,
    };
    store = await openDatabaseStore({ clock }, setting);
    [set, isStoreDown] = [new PostgresSet({ [POSTGRES_OPTIONS.disk]: "1G" }), false];
  });
  afterEach(async () => {
    await set[Symbol.asyncDispose]();
    await rm(root, { recursive: true });
  }, 60_000);

  const listed = async (): Promise<DatabaseBackup> => (await store.list(signal))[0] as DatabaseBackup;
  const keysFor = async (directory: string) => ({
    keys: await readKeys(keyFile),
    into: join(directory, "age"),
  });

  async function backUp(primary: PostgresReplica): Promise<void> {
    const { version: engineVersion } = await primary.engine.report();
    await using spool = await archiveOf(primary).backUp(signal);
    const origin = { version: 1, id: "base", host: "h", node: "n", replicaset: "r", job: null } as const;
    const content = {
      engine: "postgres",
      engineVersion,
      position: "",
      memoryBytes: 0,
      checked: "read",
    } as const;
    const manifest = {
      ...origin,
      ...content,
      at: clock.now(),
      log: { end: spool.end, generation: 0, dataBytes: 0 },
    };
    await store.save(
      await encrypt<DatabaseBackup>({ ...spool, manifest }, await keysFor(spool.directory), signal),
      signal,
    );
  }

  /** Returns a function that has a primary store its log up to now, or only what is due at a time. */
  async function shipperAt(primary: PostgresReplica) {
    const [driver, backup] = [archiveOf(primary), await listed()];
    const log = await store.openLog(backup);
    const shipper = new LogShipper(
      {
        driver,
        async save(batch, files) {
          if (isStoreDown) throw new Error("the store is down");
          const manifest = { ...batch, version: 1, host: "h", job: null } as const;
          return log.save(
            await encrypt<LogBatch>({ ...files, manifest }, await keysFor(files.directory), signal),
            signal,
          );
        },
      },
      {
        backup,
        start: backup.log?.end ?? expect.unreachable(),
        last: await store.lastBatchOf(backup, signal),
      },
    );
    return async (dueMs?: number): Promise<LogShipper> => {
      const stateMs = dueMs ?? clock.now();
      const state = (await driver.inspect()) ?? expect.unreachable("not the primary");
      await shipper.ship(state, { stateMs, neededMs: dueMs === undefined ? stateMs : 0 }, signal);
      return shipper;
    };
  }

  /** Restores into another database, and returns its value of `key`. */
  async function restored(moment?: Moment): Promise<string | null> {
    await using copy = new PostgresSet();
    const [replica] = await copy.form(1);
    const backup = await listed();
    const directory = await new WorkloadPath(replica.workDir).below("muster-files").makePrivate();
    await fetchBackup(store, backup, directory, signal);
    await decrypt(backup, { keys: await readKeys(keyFile), directory }, signal);
    const params = { backup: backup.id, authenticated: true, ...logTargetOf(backup, moment) };
    await replayLog({ params, signal, appendLog: () => {} }, backup, directory, {
      archive: archiveOf(replica),
      source: store,
      encryptionKeyFile: keyFile,
      reinitializer: { requireSpaceFor: async () => {} },
    });
    await replica.kill();
    await rm(join(replica.workDir, "data"), { recursive: true });
    await rename(join(directory, "data"), join(replica.workDir, "data"));
    await replica.restart();
    copy.term = set.term + 1;
    await copy.promote(replica);
    return await replica.read("key");
  }

  /** Returns a time between this write and the next. */
  async function write(primary: PostgresReplica, value: string): Promise<number> {
    await primary.write("key", value);
    const atMs = clock.now() + 1;
    await expect.poll(() => clock.now()).toBeGreaterThan(atMs);
    return atMs;
  }

  /** Has the server complete WAL segments, and discard the old ones. */
  async function fillSegments(primary: PostgresReplica, count: number): Promise<void> {
    using session = await primary.control.openSession();
    for (let done = 0; done < count; done += 1) {
      await session.query("SELECT pg_current_xact_id()", [], 60_000);
      await session.query("SELECT pg_switch_wal()", [], 60_000);
    }
    await primary.control.checkpoint();
  }

  test("a new primary archives what a failed one had not, across a gap in the timelines", async () => {
    const [first, second, third] = await set.form(3);
    await write(first, "in the backup");
    await backUp(first);
    await (
      await shipperAt(first)
    )();
    const unarchivedMs = await write(first, "not archived");
    await fillSegments(first, 2);
    await write(first, "last");
    await expect.poll(() => second.read("key"), { timeout: 30_000 }).toBe("last");
    await first.kill();
    set.term += 2;
    await set.promote(second);
    await set.follow(third);
    const laterMs = await write(second, "after the failover");
    await write(second, "latest");
    await (
      await shipperAt(second)
    )();

    expect(await restored(unarchivedMs)).toBe("not archived");
    expect(await restored(laterMs)).toBe("after the failover");
    const files = await readdir(join(root, "store/wal"), { recursive: true });
    const histories = new Set(files.flatMap((name) => /\w+\.history/.exec(name) ?? []));
    expect([...histories].toSorted()).toEqual(["00000002.history", "00000005.history"]);
  });

  test.runIf(IS_EXTENDED)(
    "commits that only a former primary had archived are not part of the latest data",
    async () => {
      set.durability = "fast";
      const [first, second] = await set.form(2);
      await backUp(first);
      await write(first, "replicated");
      await expect.poll(() => second.read("key"), { timeout: 30_000 }).toBe("replicated");
      await second.kill();
      await write(first, "lost");
      await (
        await shipperAt(first)
      )();
      await first.kill();
      await second.restart();
      await set.promote(second);
      await (
        await shipperAt(second)
      )();
      expect(await restored("latest")).toBe("replicated");
    },
  );

  test("a backup fails with the name of a file that has an invalid page, which is remembered", async () => {
    const [primary] = await set.form(1);
    using session = await primary.control.openSession();
    await session.query("CREATE TABLE public.damaged AS SELECT 1 AS value");
    const [{ path } = expect.unreachable()] = await session.query<{ path: string }>(
      "SELECT pg_relation_filepath('public.damaged') AS path",
    );
    await primary.control.checkpoint();
    await using file = await open(join(primary.workDir, "data", path), "r+");
    await file.write("noise", 4000);
    await expect(backUp(primary)).rejects.toThrow(`is damaged: there are invalid pages in ${path}`);
    await primary.reopen();
    expect((await primary.engine.report()).damage).toBe("a backup has found invalid pages");
    await session.query("DROP TABLE public.damaged");
    await primary.control.checkpoint();
    await backUp(primary);
    expect((await primary.engine.report()).damage).toBeUndefined();
  });

  test("WAL that no slot holds is discarded, and the gap is noticed", async () => {
    const [primary] = await set.form(1);
    await backUp(primary);
    const ship = await shipperAt(primary);
    await write(primary, "before");
    isStoreDown = true;
    await expect(ship()).rejects.toThrow("the store is down");
    isStoreDown = false;
    await ship();

    await write(primary, "in the gap");
    isStoreDown = true;
    await expect(ship()).rejects.toThrow("the store is down");
    for (let round = 0; round < 4; round += 1) await fillSegments(primary, 6);
    // `wal_keep_size` and `max_wal_size` are 8 segments each.
    const segments = (await readdir(join(primary.workDir, "data/pg_wal"))).filter(
      (name) => name.length === 24,
    );
    expect(segments.length).toBeLessThanOrEqual(17);
    expect((await ship()).ended).toBe("gap");
    expect((await readdir(primary.workDir)).filter((name) => name.includes("archive"))).toEqual([]);
    expect(await restored("latest")).toBe("before");
  });

  test.runIf(IS_EXTENDED)(
    "a commit is archived within a minute, and an idle database's span grows without WAL",
    async () => {
      const [primary] = await set.form(1);
      await write(primary, "in the backup");
      await backUp(primary);
      const ship = await shipperAt(primary);
      const { untilMs } = await ship();
      const writtenMs = await write(primary, "last");
      expect((await ship(untilMs + 59_000)).untilMs).toBe(untilMs);
      expect((await ship(untilMs + 60_000)).untilMs).toBeGreaterThan(writtenMs);
      const idleMs = clock.now() + 600_000;
      await ship(idleMs);
      expect(await store.lastBatchOf(await listed(), signal)).toMatchObject({ at: idleMs, files: [] });
      expect(await restored(idleMs - 1000)).toBe("last");
      expect(await restored()).toBe("in the backup");
    },
  );

  test.runIf(IS_EXTENDED)(
    "a batch that was changed or removed fails the restore, and the backup takes its batches along",
    async () => {
      const [primary] = await set.form(1);
      await backUp(primary);
      const ship = await shipperAt(primary);
      for (const value of ["first", "second"]) await write(primary, value).then(() => ship());
      const log = join(root, "store/wal/base");
      const [oldest = ""] = (await readdir(log)).toSorted();
      const manifest = join(log, oldest, "backup.json");
      await writeFile(
        manifest,
        (await readFile(manifest, "utf8")).replace('"reachedLsn": ', '"reachedLsn": 1'),
      );
      await expect(restored("latest")).rejects.toThrow(`the batch ${oldest} is missing, or has changed`);
      await store.remove("base", signal);
      expect(await readdir(join(root, "store"), { recursive: true })).toEqual(["wal"]);
    },
  );
});
