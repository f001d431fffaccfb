import { cp, readdir, rm, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { Stores } from "#agent/ports/store.ts";
import { settleFormat } from "#agent/store/format.ts";
import { KEYS, numbered, under } from "#agent/store/keys.ts";
import { sealRecord } from "#agent/store/record.ts";
import { entries, entry } from "#test/suites/store.ts";

import { flipBit, StoreFolder, type RawDatabase } from "./store-folder.ts";

let folder: StoreFolder;

beforeEach(async () => {
  folder = await StoreFolder.create();
});

afterEach(() => folder[Symbol.asyncDispose]());

const load = (): ReturnType<Stores["log"]["load"]> => folder.use((stores) => stores.log.load());

/** Number of format 1 entries, about 300 bytes each: enough for more than two migration batches. */
const MANY = 2500;

async function writeFormat1(count = MANY): Promise<void> {
  await folder.use(() => Promise.resolve());
  await folder.tamper(async (db) => {
    await db.put(KEYS.format, sealRecord('{"format":1}'));
    await db.put(KEYS.hardState, sealRecord('{"term":1,"vote":"a","commit":3}'));
    for (const { index, term, kind, data } of entries(11, 10 + count)) {
      await db.put(numbered(KEYS.entry, index), sealRecord(`${index} ${term} ${kind} ${data}`));
    }
  });
}

/** Runs the migration, failing from write number `crashAt` on. Returns the number of writes attempted. */
async function migrateUntil(crashAt: number): Promise<number> {
  let writes = 0;
  await folder.tamper(async (db) => {
    for (const name of ["put", "batch"] as const) {
      const write = db[name].bind(db) as (...args: unknown[]) => Promise<void>;
      const counted = async (...args: unknown[]): Promise<void> => {
        writes += 1;
        if (writes >= crashAt) throw new Error("crash");
        await write(...args);
      };
      Object.assign(db, { [name]: counted });
    }
    await settleFormat(db, folder.dir, folder.log).catch((error: unknown) => {
      if ((error as Error).message !== "crash") throw error;
    });
  });
  return writes;
}

describe("a store of format 1", () => {
  test("written by the previous release opens with all data and accepts writes", async () => {
    await cp(new URL("format-1", import.meta.url).pathname, folder.root, { recursive: true });
    await folder.use(async (stores) => {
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
    expect(folder.log.matching("newer data format")).toHaveLength(2);
  });

  test("is migrated in bounded batches and resumes after a crash in any of them", async () => {
    await writeFormat1();
    const writes = await migrateUntil(Infinity);
    expect(writes).toBe(5); // Three entry batches and two format version updates.
    for (let crashAt = 1; crashAt <= writes; crashAt += 1) {
      await writeFormat1();
      expect(await migrateUntil(crashAt)).toBe(crashAt);
      await migrateUntil(2); // Crash again, one write further into the migration.
      expect((await load()).entries).toEqual(entries(11, 10 + MANY));
    }
  });

  test("leaves no migrated data in LevelDB's write-ahead log, where corruption goes unreported", async () => {
    await writeFormat1();
    await load();
    const names = (await readdir(folder.dir)).filter((name) => name.endsWith(".log"));
    const sizes = await Promise.all(names.map(async (name) => (await stat(join(folder.dir, name))).size));
    expect(Math.max(...sizes)).toBeLessThan(MANY);
  });

  test("has a torn tail truncated and mid-log corruption reported", async () => {
    const bad = (index: number) =>
      folder.tamper((db: RawDatabase) => flipBit(db, numbered(KEYS.entry, index)));
    await writeFormat1(20);
    await bad(30);
    expect(await load()).toMatchObject({ cut: 1, entries: entries(11, 29) });
    await folder.tamper((db) => db.clear(under("log/")));
    await writeFormat1(20);
    await bad(25);
    await expect(load()).rejects.toThrow("the log entry 25 fails its checksum");
  });

  test("still reports a log gap after migration", async () => {
    await writeFormat1(20);
    await folder.tamper((db) => db.del(numbered(KEYS.entry, 20)));
    await expect(load()).rejects.toThrow("log entries 20 to 20 are missing");
  });
});

describe("a store of format 2", () => {
  const mark = (): string => `${folder.dir}.written`;

  async function writeFormat2(batches: number): Promise<void> {
    await folder.use(() => Promise.resolve());
    await folder.tamper(async (db) => {
      await db.put(KEYS.format, sealRecord('{"format":2}'));
      await db.del(KEYS.life);
      await db.clear(under(KEYS.written));
      await db.put(numbered(KEYS.written, batches), Buffer.alloc(0));
    });
    await rm(`${folder.dir}.journal`);
  }

  test("is verified against its write-count marker, which is then deleted", async () => {
    await writeFormat2(7);
    await writeFile(mark(), sealRecord("8".padStart(16, "0")));
    await expect(load()).rejects.toThrow("(7 of 8 are there without a gap)");
    await expect(load()).rejects.toThrow("(7 of 8 are there without a gap)"); // A second start must not bypass the check.
    await writeFile(mark(), sealRecord("7".padStart(16, "0")));
    await load();
    await expect(stat(mark())).rejects.toThrow("ENOENT");
  });

  test.each([
    ["torn", Buffer.from("0000")],
    ["missing", null],
  ])("opens if its write-count marker is %s", async (_what, bytes) => {
    await writeFormat2(7);
    if (bytes !== null) await writeFile(mark(), bytes);
    expect((await load()).entries).toEqual([]);
  });
});
