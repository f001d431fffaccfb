import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { StoreDamaged } from "#agent/ports/cluster-stores.ts";
import { CHAIN_START, encodeEntry } from "#agent/cluster/store/log-entry-record.ts";
import { KEYS, numberedKey } from "#agent/cluster/store/key-layout.ts";
import { hashOf } from "#agent/cluster/store/checksummed-record.ts";
import { entries, entry } from "#test/support/suites/store.ts";

import { StoreFixture, type RawDatabase } from "./store-fixture.ts";

// Tests detection of log records that have a valid checksum but were replaced, moved or removed.

let directory: StoreFixture;

beforeEach(async () => {
  directory = await StoreFixture.create();
});

afterEach(() => directory[Symbol.asyncDispose]());

const key = (index: number): string => numberedKey(KEYS.entry, index);

const append = (from: number, to: number, more: { truncateFrom?: number; term?: number } = {}) =>
  directory.use((stores) =>
    stores.log.append({
      truncateFrom: more.truncateFrom ?? null,
      entries: entries(from, to, more.term),
      hardState: { term: more.term ?? 1, vote: "a", commit: 3 },
      sync: true,
    }),
  );

async function get(db: RawDatabase, index: number): Promise<Uint8Array> {
  const record = await db.get(key(index));
  if (record === undefined) throw new Error(`there is no entry ${index}`);
  return record;
}

async function expectDamage(): Promise<StoreDamaged> {
  const error: unknown = await directory
    .use((stores) => stores.log.load())
    .catch((reason: unknown) => reason);
  expect(error).toBeInstanceOf(StoreDamaged);
  expect((error as StoreDamaged).advice).toContain("join it to the cluster again");
  return error as StoreDamaged;
}

describe("detection of valid but misplaced records", () => {
  test.each<[string, (db: RawDatabase) => Promise<void>, string]>([
    [
      "an entry replaced at the same index",
      async (db) => {
        const before = hashOf(await get(db, 5));
        await db.put(key(6), encodeEntry(entry(6, 1, "forged"), before).record);
      },
      "the log entry 7 does not match the hash",
    ],
    [
      "an entry replaced by an earlier leader's",
      async (db) => db.put(key(6), encodeEntry(entry(6, 1, "older"), CHAIN_START).record),
      "the log entry 6 does not match the hash",
    ],
    [
      "last entry replaced",
      async (db) => db.put(key(10), encodeEntry(entry(10, 1, "older"), CHAIN_START).record),
      "the log entry 10 does not match the hash",
    ],
    [
      "first entry replaced",
      async (db) => db.put(key(1), encodeEntry(entry(1, 1, "other"), CHAIN_START).record),
      "the log entry 2 does not match the hash",
    ],
    [
      "two entries swapped",
      async (db) => {
        const [fourth, fifth] = [await get(db, 4), await get(db, 5)];
        await db.put(key(4), fifth);
        await db.put(key(5), fourth);
      },
      "the record of log entry 4 is malformed or belongs to another entry",
    ],
    ["an entry missing", (db) => db.del(key(4)), "log entries 4 to 4 are missing"],
    ["first entry missing", (db) => db.del(key(1)), "log entries 1 to 1 are missing"],
    ["no anchor", (db) => db.del(KEYS.anchor), "no record of where it begins"],
  ])("%s", async (_what, change, words) => {
    await append(1, 10);
    await directory.tamper(change);
    expect((await expectDamage()).message).toContain(words);
  });
});

describe("the hash chain continues", () => {
  test("across restarts, partial and full truncation, and a reset", async () => {
    await append(1, 5);
    await append(6, 8);
    await append(4, 9, { truncateFrom: 4, term: 2 });
    await append(10, 10, { term: 2 });
    const load = () => directory.use(async (stores) => (await stores.log.load()).entries);
    expect(await load()).toEqual([...entries(1, 3), ...entries(4, 10, 2)]);
    await append(1, 2, { truncateFrom: 1, term: 3 });
    expect(await load()).toEqual(entries(1, 2, 3));
    await directory.use((stores) => stores.log.reset({ term: 3, vote: null, commit: 40 }));
    await append(41, 43, { term: 3 });
    expect(await load()).toEqual(entries(41, 43, 3));
  });

  test("after compaction, protecting the first retained entry", async () => {
    await append(1, 10);
    await directory.use((stores) => stores.log.compact(4));
    const load = () => directory.use(async (stores) => (await stores.log.load()).entries);
    expect(await load()).toEqual(entries(5, 10));
    await directory.tamper(async (db) =>
      db.put(key(5), encodeEntry(entry(5, 1, "forged"), CHAIN_START).record),
    );
    expect((await expectDamage()).message).toContain("the log entry 5 does not match the hash");
    await directory.tamper((db) => db.del(key(5)));
    expect((await expectDamage()).message).toContain("log entries 5 to 5 are missing");
  });

  test("after an interrupted compaction, whose leftovers are deleted", async () => {
    await append(1, 10);
    let kept: [string, Uint8Array][] = [];
    await directory.tamper(async (db) => {
      kept = [
        [key(3), await get(db, 3)],
        [key(4), await get(db, 4)],
      ];
    });
    await directory.use((stores) => stores.log.compact(4));
    await directory.tamper(async (db) => {
      for (const [name, record] of kept) await db.put(name, record);
    });
    await append(11, 11); // Append without loading the log first.
    expect(await directory.use(async (stores) => (await stores.log.load()).entries)).toEqual(entries(5, 11));
    await directory.tamper(async (db) => {
      expect(await db.keys({ lt: key(5), gte: KEYS.entry }).all()).toEqual([]);
    });
  });
});
