import { open, readdir, stat, truncate } from "node:fs/promises";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { StoreDamaged } from "#agent/ports/cluster-stores.ts";
import { openStores, type DiskStores } from "#agent/cluster/store/open-stores.ts";
import { KEYS, numberedKey } from "#agent/cluster/store/key-layout.ts";
import { entries } from "#test/support/suites/store.ts";

import { flipBit, StoreFixture } from "./store-fixture.ts";

// Tests detection of store corruption that occurs while the agent is running.

const CONFIG = { voters: ["a"], outgoing: [], learners: [] };
/** Number of scrub calls in one minute, enough to read the whole store twice. */
const SCRUBS_PER_MINUTE = 12;

let directory: StoreFixture;

beforeEach(async () => {
  directory = await StoreFixture.create();
});

afterEach(() => directory[Symbol.asyncDispose]());

async function fill(stores: DiskStores, from: number): Promise<void> {
  const batch = { truncateFrom: null, entries: entries(from, from + 999), sync: true };
  await stores.log.append({ ...batch, hardState: { term: 1, vote: "a", commit: from } });
  const body = Buffer.from(Array.from({ length: 100_000 }, (_, i) => (i * i) & 255));
  await stores.snapshots.save({ index: from, term: 1, config: CONFIG }, body);
}

/** Opens a store that has both tables and a write-ahead log, and scrubs it completely. */
async function openScrubbedStore(): Promise<DiskStores> {
  await directory.use(async (stores) => fill(stores, 1));
  const stores = await openStores(directory.dir, { log: directory.log });
  await fill(stores, 1001);
  for (let i = 0; i < SCRUBS_PER_MINUTE; i += 1) expect(await stores.disk.scrub()).toBeNull();
  return stores;
}

/** Finishes the current scrub pass and runs one full pass. Returns the damage found, or null. */
async function scrubFully(stores: DiskStores): Promise<StoreDamaged | null> {
  let ends = 0;
  for (let i = 0; i < 2 * SCRUBS_PER_MINUTE && ends < 2; i += 1) {
    const damage = await stores.disk.scrub();
    if (damage !== null) return damage;
    if (stores.disk.scrubbedAll) ends += 1;
  }
  expect(ends).toBe(2);
  return null;
}

async function flipByte(path: string, at: number): Promise<void> {
  await using file = await open(path, "r+");
  const byte = Buffer.alloc(1);
  await file.read(byte, 0, 1, at);
  byte[0] = (byte[0] ?? 0) ^ 1;
  await file.write(byte, 0, 1, at);
}

describe("scrubbing detects a bit flip in an open store within a minute", () => {
  test.each([
    ["the write-ahead log", /\.log$/],
    ["a table", /\.ldb$/],
    ["the manifest", /^MANIFEST/],
    ["CURRENT", /^CURRENT$/],
  ])("in %s, at its beginning, middle and end", async (_what, pattern) => {
    await using stores = await openScrubbedStore();
    const name = (await readdir(directory.dir)).find((file) => pattern.test(file)) ?? "";
    const path = join(directory.dir, name);
    const { size } = await stat(path);
    expect(size).toBeGreaterThan(10);
    for (const at of [0, Math.floor(size / 2), size - 1]) {
      await flipByte(path, at);
      const damage = await scrubFully(stores);
      expect(damage).toBeInstanceOf(StoreDamaged);
      expect(damage?.message).toMatch(/has changed since it was written|fails its checksum|cannot be read/);
      expect(damage?.advice).toContain("join it to the cluster again");
      await flipByte(path, at);
      expect(await scrubFully(stores)).toBeNull();
    }
  });

  test("also detects a truncated file", async () => {
    await using stores = await openScrubbedStore();
    const name = (await readdir(directory.dir)).find((file) => file.endsWith(".log")) ?? "";
    await truncate(join(directory.dir, name), 100);
    expect((await scrubFully(stores))?.message).toContain(
      `the file ${name} of the registry store has changed`,
    );
  });
});

describe("scrubbing detects corrupt records in unchanged files", () => {
  test.each<[string, string, string]>([
    ["an entry", numberedKey(KEYS.entry, 1500), "the log entry 1500 fails its checksum"],
    ["term and vote", KEYS.hardState, "the record log/hard-state fails its checksum"],
    ["the host's identity", KEYS.host, "the record host/identity fails its checksum"],
    ["the newest snapshot's head", numberedKey(KEYS.snapshotHead, 2), "snapshot 2 fails its checksum"],
    [
      "a part of the newest snapshot",
      `${numberedKey(KEYS.snapshotPart, 2)}/0000000000000000`,
      "part 0 of snapshot 2 fails",
    ],
  ])("%s", async (_what, key, words) => {
    await directory.use(async (stores) => {
      await stores.identity.host();
      await fill(stores, 1);
      await fill(stores, 1001);
    });
    await directory.tamper((db) => flipBit(db, key));
    await using stores = await openStores(directory.dir, { log: directory.log });
    expect((await scrubFully(stores))?.message).toContain(words);
  });

  test("an entry that is missing", async () => {
    await directory.use(async (stores) => fill(stores, 1));
    await directory.tamper((db) => db.del(numberedKey(KEYS.entry, 700)));
    await using stores = await openStores(directory.dir, { log: directory.log });
    expect((await scrubFully(stores))?.message).toContain("log entries 700 to 700 are missing");
  });
});

describe("scrubbing reports no damage for", () => {
  test("appends, truncations, compactions, snapshots, table merges and reopening between scrubs", async () => {
    await using stores = await openScrubbedStore();
    let next = 2001;
    for (let round = 0; round < 30; round += 1) {
      await fill(stores, next);
      next += 1000;
      if (round % 3 === 0) {
        const batch = { entries: entries(next - 500, next - 1, 2), sync: true, hardState: null };
        await stores.log.append({ ...batch, truncateFrom: next - 500 });
      }
      if (round % 4 === 0) await stores.log.compact(next - 3000);
      if (round % 10 === 5) await stores.disk.reopen();
      const reading = stores.disk.scrub();
      await stores.log.append({
        truncateFrom: null,
        entries: entries(next, next, 2),
        hardState: null,
        sync: true,
      });
      next += 1;
      expect(await reading).toBeNull();
    }
    expect(await scrubFully(stores)).toBeNull();
  });

  test("a closed store", async () => {
    const stores = await openScrubbedStore();
    await stores[Symbol.asyncDispose]();
    expect(await stores.disk.scrub()).toBeNull();
  });
});
