import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdir, open, readdir, rmdir, stat, truncate } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { StoreDamaged, type Stores } from "#agent/ports/cluster-stores.ts";
import { openStores } from "#agent/cluster/store/open-stores.ts";
import { KEYS, numberedKey, prefixRange } from "#agent/cluster/store/key-layout.ts";
import { JournaledWriter } from "#agent/cluster/store/journaled-writer.ts";
import { encodeRecord } from "#agent/cluster/store/checksummed-record.ts";
import { LevelSnapshotStore } from "#agent/cluster/store/snapshot-store.ts";
import { Prng } from "#shared/lib/prng.ts";
import { entries, entry } from "#test/support/suites/store.ts";

import { flipBit, StoreFixture, type RawDatabase } from "./store-fixture.ts";

let directory: StoreFixture;

beforeEach(async () => {
  directory = await StoreFixture.create();
});

afterEach(() => directory[Symbol.asyncDispose]());

const withStores = <T>(use: (stores: Stores) => Promise<T>): Promise<T> => directory.use(use);
const tamper = (change: (db: RawDatabase) => Promise<void>): Promise<void> => directory.tamper(change);

const CONFIG = { voters: ["a"], outgoing: [], learners: [] };

const tenEntries = (commit: number): Promise<void> =>
  withStores((stores) =>
    stores.log.append({
      truncateFrom: null,
      entries: entries(1, 10),
      hardState: { term: 1, vote: "a", commit },
      sync: true,
    }),
  );

const entryKey = (index: number): string => numberedKey(KEYS.entry, index);

describe("the log", () => {
  test("truncates and logs a torn tail", async () => {
    await tenEntries(5);
    await tamper(async (db) => {
      await flipBit(db, entryKey(9));
      await flipBit(db, entryKey(10));
    });
    const loaded = await withStores((stores) => stores.log.load());
    expect(loaded.cut).toBe(2);
    expect(loaded.entries).toEqual(entries(1, 8));
    expect(directory.log.matching("truncated a torn log tail")).toHaveLength(1);
    await withStores(async (stores) => {
      await stores.log.append({ truncateFrom: null, entries: [entry(9, 2)], hardState: null, sync: true });
      expect((await stores.log.load()).cut).toBe(0);
    });
  });

  test.each([
    ["too short to hold a checksum", Buffer.from("abc")],
    ["empty", Buffer.alloc(0)],
  ])("treats a last record that is %s as torn", async (_what, record) => {
    await tenEntries(5);
    await tamper((db) => db.put(entryKey(10), record));
    const loaded = await withStores((stores) => stores.log.load());
    expect(loaded.entries).toEqual(entries(1, 9));
  });

  test.each([
    ["a bad record in the middle", 5, (db: RawDatabase) => flipBit(db, entryKey(7)), "log entry 7"],
    ["a bad record that was committed", 10, (db: RawDatabase) => flipBit(db, entryKey(10)), "log entry 10"],
    ["a gap", 5, (db: RawDatabase) => db.del(entryKey(4)), "log entries 4 to 4 are missing"],
    ["no hard state", 5, (db: RawDatabase) => db.del(KEYS.hardState), "no record of term and vote"],
    ["a bad hard state", 5, (db: RawDatabase) => flipBit(db, KEYS.hardState), "term and vote"],
  ])("reports %s as damage, with repair advice", async (_what, commit, change, words) => {
    await tenEntries(commit);
    await tamper(change);
    const error = await withStores((stores) => stores.log.load()).catch((reason: unknown) => reason);
    expect(error).toBeInstanceOf(StoreDamaged);
    expect((error as StoreDamaged).message).toContain(words);
    expect((error as StoreDamaged).advice).toContain("join it to the cluster again");
  });

  test("rejects all writes after a failed write", async () => {
    await using stores = await openStores(directory.dir, { log: directory.log });
    await stores.log.load();
    await stores[Symbol.asyncDispose](); // A closed database fails every write.
    const write = (): Promise<void> =>
      stores.log.append({
        truncateFrom: null,
        entries: [],
        hardState: { term: 1, vote: null, commit: 0 },
        sync: true,
      });
    const first: unknown = await write().catch((error: unknown) => error);
    expect(first).toBeInstanceOf(Error);
    await expect(write()).rejects.toBe(first);
  });
});

describe("snapshots", () => {
  const save = (index: number): Promise<void> =>
    withStores((stores) =>
      stores.snapshots.save({ index, term: 1, config: CONFIG }, Buffer.from(`state ${index}`)),
    );
  const load = (): Promise<string | null> =>
    withStores(async (stores) => {
      const snapshot = await stores.snapshots.load();
      return snapshot === null ? null : Buffer.from(snapshot.body).toString();
    });

  test("deletes parts without a header left by a crash", async () => {
    await save(1);
    await tamper((db) =>
      db.put(`${numberedKey(KEYS.snapshotPart, 2)}/0000000000000000`, Buffer.from("half")),
    );
    expect(await load()).toBe("state 1");
    await tamper(async (db) => {
      expect(await db.keys(prefixRange(KEYS.snapshotPart)).all()).toHaveLength(1);
    });
  });

  test("retains two snapshots", async () => {
    for (let index = 1; index <= 4; index += 1) await save(index);
    await tamper(async (db) => {
      expect(await db.keys(prefixRange(KEYS.snapshotHead)).all()).toHaveLength(2);
      expect(await db.keys(prefixRange(KEYS.snapshotPart)).all()).toHaveLength(2);
    });
  });

  test.each([
    ["a bad head", (db: RawDatabase) => flipBit(db, numberedKey(KEYS.snapshotHead, 2))],
    ["a bad part", (db: RawDatabase) => flipBit(db, `${numberedKey(KEYS.snapshotPart, 2)}/0000000000000000`)],
    ["a missing part", (db: RawDatabase) => db.del(`${numberedKey(KEYS.snapshotPart, 2)}/0000000000000000`)],
  ])("with %s, falls back to the previous snapshot or reports damage", async (_what, change) => {
    await save(1);
    await save(2);
    await tamper(change);
    expect(await load()).toBe("state 1");
    await tamper((db) => flipBit(db, numberedKey(KEYS.snapshotHead, 1)));
    await expect(load()).rejects.toBeInstanceOf(StoreDamaged);
  });
});

describe("a crash at any write of a snapshot", () => {
  /** Saves a snapshot, failing database writes from number `crashAt` on. Returns the number attempted. */
  const saveUntil = async (crashAt: number, index: number, body: Buffer): Promise<number> => {
    let writes = 0;
    await tamper(async (db) => {
      await using counted = await JournaledWriter.open(db, `${directory.dir}.journal`);
      const crash = (): void => {
        writes += 1;
        if (writes >= crashAt) throw new Error("crash");
      };
      const batch = db.batch.bind(db) as (...args: unknown[]) => Promise<void>;
      Object.assign(db, {
        batch: async (...args: unknown[]) => (crash(), batch(...args)),
      });
      const snapshots = new LevelSnapshotStore({ db, writes: counted, log: directory.log });
      await snapshots.save({ index, term: 1, config: CONFIG }, body).catch(() => undefined);
    });
    return writes;
  };

  test("leaves the previous snapshot intact until the new one is complete", async () => {
    const body = randomBytes(2_500_000); // Incompressible, so the snapshot has three parts.
    const writes = await saveUntil(Infinity, 1, body);
    expect(writes).toBe(4);
    for (let crashAt = 1; crashAt <= writes; crashAt += 1) {
      await saveUntil(crashAt, 2, body);
      const loaded = await withStores((stores) => stores.snapshots.load());
      // The last write commits the snapshot, and it is already in the journal when the crash occurs.
      expect(loaded?.meta.index).toBe(crashAt === writes ? 2 : 1);
    }
    expect(directory.log.matching("damaged")).toEqual([]);
    expect(await saveUntil(Infinity, 3, body)).toBe(4);
    expect((await withStores((stores) => stores.snapshots.load()))?.meta.index).toBe(3);
  });
});

describe("opening", () => {
  test("creates the directory with owner-only permissions", async () => {
    directory.dir = join(directory.root, "deep", "store");
    await withStores(() => Promise.resolve());
    expect((await stat(directory.dir)).mode & 0o777).toBe(0o700);
  });

  test("tightens the permissions of an existing directory", async () => {
    await mkdir(directory.dir, { mode: 0o755 });
    await withStores(() => Promise.resolve());
    expect((await stat(directory.dir)).mode & 0o777).toBe(0o700);
  });

  test("rejects a second agent on the same directory", async () => {
    await using _first = await openStores(directory.dir, { log: directory.log });
    await expect(openStores(directory.dir, { log: directory.log })).rejects.toMatchObject({
      kind: "path_error",
      facts: { cause: "another agent is using this data directory" },
    });
  });

  test("rejects a newer data format with a clear message", async () => {
    await withStores(() => Promise.resolve());
    await tamper((db) => db.put(KEYS.format, encodeRecord('{"format":4}')));
    await expect(openStores(directory.dir, { log: directory.log })).rejects.toThrow(
      /written by a newer muster \(data format 4/,
    );
  });

  test("adds a peer ID to a host record from an older version", async () => {
    const { uuid } = await withStores((stores) => stores.identity.host());
    await tamper((db) => db.put(KEYS.host, encodeRecord(JSON.stringify({ uuid, starts: 3 }))));
    await withStores(async (stores) => {
      expect(await stores.identity.peer()).toBeNull();
      await stores.identity.savePeer("p");
      await expect(stores.identity.savePeer("q")).rejects.toThrow("never changes hands");
    });
    await withStores(async (stores) => {
      expect(await stores.identity.peer()).toBe("p");
      expect(await stores.identity.host()).toEqual({ uuid, starts: 5 });
    });
  });

  test("reports path_error if the path is a file", async () => {
    await expect(openStores("/etc/hostname", { log: directory.log })).rejects.toMatchObject({
      kind: "path_error",
    });
  });

  test("reports a malformed bootstrap state or identity as damage", async () => {
    await withStores(() => Promise.resolve());
    await tamper(async (db) => {
      await db.put(KEYS.bootstrap, encodeRecord('{"name":"flying"}'));
      await db.put(KEYS.cluster, encodeRecord('{"clusterId":7}'));
    });
    await withStores(async (stores) => {
      await expect(stores.bootstrap.load()).rejects.toBeInstanceOf(StoreDamaged);
      await expect(stores.identity.cluster()).rejects.toBeInstanceOf(StoreDamaged);
    });
  });
});

describe("kill -9", () => {
  test("preserves all acknowledged writes, intact and in order", { timeout: 60_000 }, async () => {
    const random = new Prng(7);
    for (let run = 1; run <= 5; run += 1) {
      const acknowledged = await runUntilKilled(random.between(5, 30));
      await withStores(async (stores) => {
        const { entries: loaded, hardState, cut } = await stores.log.load();
        const last = loaded.at(-1)?.index ?? 0;
        expect(cut).toBe(0);
        expect(last).toBeGreaterThanOrEqual(acknowledged.log);
        expect(last % 4).toBe(0); // Entries are written in atomic batches of four.
        expect(hardState.commit).toBe(last);
        const snapshot = await stores.snapshots.load();
        expect(snapshot?.meta.index ?? 0).toBeGreaterThanOrEqual(acknowledged.snapshot);
        expect(loaded[0]?.index ?? 1).toBeLessThanOrEqual((snapshot?.meta.index ?? 0) + 1);
        expect(directory.log.matching("is damaged")).toEqual([]);
      });
    }
  });
});

/**
 * Starts the writer process and kills it after `lines` lines of output. Returns the last log and snapshot indexes it
 * reported as durable.
 */
async function runUntilKilled(lines: number): Promise<{ log: number; snapshot: number }> {
  const script = new URL("store-writer.ts", import.meta.url).pathname;
  const child = spawn(process.execPath, [script, directory.dir], { stdio: ["ignore", "pipe", "inherit"] });
  const ended = new Promise((resolve) => child.once("exit", resolve));
  const acknowledged = { log: 0, snapshot: 0 };
  let seen = 0;
  for await (const line of createInterface({ input: child.stdout })) {
    const [what, index] = line.split(" ");
    acknowledged[what as keyof typeof acknowledged] = Number(index);
    seen += 1;
    if (seen === lines) child.kill("SIGKILL");
  }
  await ended;
  return acknowledged;
}

describe("a corrupt LevelDB table", () => {
  /** Returns the path of the largest LevelDB table, which holds the Raft log. */
  const table = async (): Promise<string> => {
    const names = (await readdir(directory.dir)).filter((name) => name.endsWith(".ldb"));
    const sizes = await Promise.all(names.map(async (name) => (await stat(join(directory.dir, name))).size));
    return join(directory.dir, names[sizes.indexOf(Math.max(...sizes))] ?? "");
  };
  const fill = async (stores: Stores, from: number): Promise<void> => {
    const hardState = { term: 1, vote: "a", commit: from };
    await stores.log.append({
      truncateFrom: null,
      entries: entries(from, from + 999),
      hardState,
      sync: true,
    });
    await stores.snapshots.save({ index: from, term: 1, config: CONFIG }, Buffer.from("state"));
  };

  test("fails reads, and fails writes once compaction has hit it", async () => {
    await withStores((stores) => fill(stores, 1));
    await using stores = await openStores(directory.dir, { log: directory.log });
    const path = await table();
    const { size } = await stat(path);
    await using file = await open(path, "r+");
    await file.write(Buffer.alloc(64, 7), 0, 64, Math.floor(size / 2));
    await expect(stores.log.load()).rejects.toThrow(StoreDamaged);

    await fill(stores, 1001);
    await stores.purgeDeletedData(); // Triggers a LevelDB compaction.
    await expect(fill(stores, 2001)).rejects.toThrow(StoreDamaged);
    // Corruption is not a retryable write failure, so it must not cause the store to be reopened.
    expect(stores.disk.failure).toBeNull();
    expect(await stores.disk.scrub()).toBeInstanceOf(StoreDamaged);
  });

  test.each([4096, 0])("is reported as damage at startup if truncated to %s bytes", async (bytes) => {
    await withStores((stores) => fill(stores, 1));
    await withStores(() => Promise.resolve());
    await truncate(await table(), bytes);
    const error = await withStores((stores) => stores.log.load()).catch((reason: unknown) => reason);
    expect(error).toBeInstanceOf(StoreDamaged);
    expect((error as StoreDamaged).advice).toContain("join it to the cluster again");
  });
});

test("reports an unreadable table as damage before it is memory-mapped", async () => {
  await tenEntries(5);
  await mkdir(join(directory.dir, "999999.ldb")); // Reading a directory fails, which simulates a bad block.
  await expect(withStores((stores) => stores.log.load())).rejects.toThrow(StoreDamaged);
  await expect(withStores((stores) => stores.log.load())).rejects.toThrow(
    "999999.ldb cannot be read (EISDIR)",
  );
  // A database that the refusal had left open would still hold the lock.
  await rmdir(join(directory.dir, "999999.ldb"));
  expect((await withStores((stores) => stores.log.load())).entries).toEqual(entries(1, 10));
});
