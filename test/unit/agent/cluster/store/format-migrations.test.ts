import { cp, readdir, rm, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { Stores } from "#agent/ports/cluster-stores.ts";
import { migrateFormat } from "#agent/cluster/store/format-migrations.ts";
import { KEYS, numberedKey, prefixRange } from "#agent/cluster/store/key-layout.ts";
import { encodeRecord } from "#agent/cluster/store/checksummed-record.ts";
import { entries, entry } from "#test/support/suites/store.ts";

import { flipBit, StoreFixture, type RawDatabase } from "./store-fixture.ts";

let directory: StoreFixture;

beforeEach(async () => {
  directory = await StoreFixture.create();
});

afterEach(() => directory[Symbol.asyncDispose]());

const load = (): ReturnType<Stores["log"]["load"]> => directory.use((stores) => stores.log.load());

/** Number of format 1 entries, about 300 bytes each: enough for more than two migration batches. */
const ENTRY_COUNT = 2500;

async function writeFormat1(count = ENTRY_COUNT): Promise<void> {
  await directory.use(() => Promise.resolve());
  await directory.tamper(async (db) => {
    await db.put(KEYS.format, encodeRecord('{"format":1}'));
    await db.put(KEYS.hardState, encodeRecord('{"term":1,"vote":"a","commit":3}'));
    for (const { index, term, kind, data } of entries(11, 10 + count)) {
      await db.put(numberedKey(KEYS.entry, index), encodeRecord(`${index} ${term} ${kind} ${data}`));
    }
  });
}

/** Runs the migration, failing from write number `crashAt` on. Returns the number of writes attempted. */
async function migrateUntil(crashAt: number): Promise<number> {
  let writes = 0;
  await directory.tamper(async (db) => {
    for (const name of ["put", "batch"] as const) {
      const write = db[name].bind(db) as (...args: unknown[]) => Promise<void>;
      const counted = async (...args: unknown[]): Promise<void> => {
        writes += 1;
        if (writes >= crashAt) throw new Error("crash");
        await write(...args);
      };
      Object.assign(db, { [name]: counted });
    }
    await migrateFormat(db, directory.dir, directory.log).catch((error: unknown) => {
      if ((error as Error).message !== "crash") throw error;
    });
  });
  return writes;
}

describe("a store of format 1", () => {
  test("written by the previous release opens with all data and accepts writes", async () => {
    await cp(new URL("format-1", import.meta.url).pathname, directory.root, { recursive: true });
    await directory.use(async (stores) => {
      expect(await stores.log.load()).toEqual({
        hardState: { term: 2, vote: "p", commit: 25 },
        entries: [...entries(11, 25), entry(26, 2), entry(27, 2)],
        cut: 0,
      });
      const snapshot = await stores.snapshots.load();
      expect(snapshot?.meta.index).toBe(20);
      expect(Buffer.from(snapshot?.body ?? []).toString()).toBe("state 20");
      expect(await stores.identity.peer()).toBe("p");
      expect(await stores.identity.host()).toMatchObject({ starts: 2 });
      expect(await stores.bootstrap.load()).toEqual({ name: "idle", reason: "written by the first format" });
      await stores.log.append({
        truncateFrom: null,
        entries: entries(28, 30, 2),
        hardState: null,
        sync: true,
      });
    });
    expect((await load()).entries.at(-1)?.index).toBe(30);
    expect(directory.log.matching("newer data format")).toHaveLength(2);
  });

  test("is migrated in bounded batches and resumes after a crash in any of them", async () => {
    await writeFormat1();
    const writes = await migrateUntil(Infinity);
    expect(writes).toBe(5); // Three entry batches and two format version updates.
    for (let crashAt = 1; crashAt <= writes; crashAt += 1) {
      await writeFormat1();
      expect(await migrateUntil(crashAt)).toBe(crashAt);
      await migrateUntil(2); // Crash again, one write further into the migration.
      expect((await load()).entries).toEqual(entries(11, 10 + ENTRY_COUNT));
    }
  });

  test("leaves no migrated data in LevelDB's write-ahead log, where corruption goes unreported", async () => {
    await writeFormat1();
    await load();
    const names = (await readdir(directory.dir)).filter((name) => name.endsWith(".log"));
    const sizes = await Promise.all(names.map(async (name) => (await stat(join(directory.dir, name))).size));
    expect(Math.max(...sizes)).toBeLessThan(ENTRY_COUNT);
  });

  test("has a torn tail truncated and mid-log corruption reported", async () => {
    const bad = (index: number) =>
      directory.tamper((db: RawDatabase) => flipBit(db, numberedKey(KEYS.entry, index)));
    await writeFormat1(20);
    await bad(30);
    expect(await load()).toMatchObject({ cut: 1, entries: entries(11, 29) });
    await directory.tamper((db) => db.clear(prefixRange("log/")));
    await writeFormat1(20);
    await bad(25);
    await expect(load()).rejects.toThrow("the log entry 25 fails its checksum");
  });

  test("still reports a log gap after migration", async () => {
    await writeFormat1(20);
    await directory.tamper((db) => db.del(numberedKey(KEYS.entry, 20)));
    await expect(load()).rejects.toThrow("log entries 20 to 20 are missing");
  });
});

describe("a store of format 2", () => {
  const markerPath = (): string => `${directory.dir}.written`;

  async function writeFormat2(batches: number): Promise<void> {
    await directory.use(() => Promise.resolve());
    await directory.tamper(async (db) => {
      await db.put(KEYS.format, encodeRecord('{"format":2}'));
      await db.del(KEYS.life);
      await db.clear(prefixRange(KEYS.written));
      await db.put(numberedKey(KEYS.written, batches), Buffer.alloc(0));
    });
    await rm(`${directory.dir}.journal`);
  }

  test("is verified against its write-count marker, which is then deleted", async () => {
    await writeFormat2(7);
    await writeFile(markerPath(), encodeRecord("8".padStart(16, "0")));
    await expect(load()).rejects.toThrow("(7 of 8 remain without a gap)");
    await expect(load()).rejects.toThrow("(7 of 8 remain without a gap)"); // A second start must not bypass the check.
    await writeFile(markerPath(), encodeRecord("7".padStart(16, "0")));
    await load();
    await expect(stat(markerPath())).rejects.toThrow("ENOENT");
  });

  test.each([
    ["torn", Buffer.from("0000")],
    ["missing", null],
  ])("opens if its write-count marker is %s", async (_what, bytes) => {
    await writeFormat2(7);
    if (bytes !== null) await writeFile(markerPath(), bytes);
    expect((await load()).entries).toEqual([]);
  });
});
