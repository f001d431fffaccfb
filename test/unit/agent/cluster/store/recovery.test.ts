import { cp, readdir, readFile, rm, stat, truncate, writeFile } from "node:fs/promises";
import { basename, join } from "node:path";

import { Level } from "level";
import { afterEach, beforeEach, expect, test, vi } from "vitest";

import type { StoredClusterState, Stores } from "#agent/ports/cluster-stores.ts";
import { Journal } from "#agent/cluster/store/write-ahead-journal.ts";
import { KEYS, numberedKey, prefixRange } from "#agent/cluster/store/key-layout.ts";
import { Prng } from "#shared/lib/prng.ts";
import { entries } from "#test/support/suites/store.ts";

import { flipBit, StoreFixture, type RawDatabase } from "./store-fixture.ts";

let directory: StoreFixture;

beforeEach(async () => {
  directory = await StoreFixture.create();
});

afterEach(() => directory[Symbol.asyncDispose]());

const CONFIG = { voters: ["a"], outgoing: [], learners: [] };
const FORMER = { clusterId: "c", incarnation: 1, uid: 1, contacts: [] };

/** Returns incompressible bytes, used to make a snapshot span several parts. */
function incompressibleBytes(bytes: number): Buffer {
  const prng = new Prng(7);
  return Buffer.from(Uint8Array.from({ length: bytes }, () => prng.below(256)));
}

const RECOVERED = {
  identity: { ...FORMER, incarnation: 2, lineage: "l" },
  hardState: { term: 8, vote: null, commit: 1000 },
  meta: { index: 1000, term: 8, config: CONFIG },
  body: incompressibleBytes(1_200_000),
};

async function writeFormer(stores: Stores): Promise<void> {
  await stores.identity.saveCluster(FORMER);
  const hardState = { term: 1, vote: "a", commit: 38 };
  await stores.log.append({ truncateFrom: null, entries: entries(1, 40), hardState, sync: true });
  for (const index of [10, 20]) {
    await stores.snapshots.save({ index, term: 1, config: CONFIG }, Buffer.from(`state ${index}`));
  }
  await stores.log.compact(15);
}

const held = (): Promise<StoredClusterState | null> => directory.use((stores) => stores.held());

async function writeAheadLog(): Promise<string> {
  const [file, ...more] = (await readdir(directory.dir)).filter((name) => name.endsWith(".log"));
  expect(more).toEqual([]);
  return join(directory.dir, file ?? "");
}

// A power cut leaves a prefix of LevelDB's write-ahead log that includes all synced writes, plus the journal as of that
// moment.
test(
  "a power cut during recovery leaves the old or the new cluster intact",
  { timeout: 60_000 },
  async () => {
    await directory.use(writeFormer);
    const former = await held(); // Reopening moves the write-ahead log into tables.
    await held();
    const journal = `${directory.dir}.journal`;
    /** Journal versions, each current until the write-ahead log reached `until` bytes. */
    const journals: { readonly until: number; readonly bytes: Buffer }[] = [];
    // oxlint-disable-next-line typescript/unbound-method -- called with the right `this` below
    const write = Journal.prototype.append;
    vi.spyOn(Journal.prototype, "append").mockImplementation(async function (this: Journal, ...args) {
      const { size } = await stat(await writeAheadLog());
      journals.push({ until: size, bytes: await readFile(journal) });
      return write.apply(this, args);
    });
    await directory.use((stores) => stores.recover(RECOVERED));
    vi.restoreAllMocks();
    journals.push({ until: Infinity, bytes: await readFile(journal) });
    const file = basename(await writeAheadLog());
    const whole = join(directory.root, "whole");
    await cp(directory.dir, whole, { recursive: true });
    const { size } = await stat(join(whole, file));
    expect(size).toBeGreaterThan(RECOVERED.body.length);
    const cuts = Array.from({ length: 24 }, (_, i) => Math.floor((i * size) / 24));
    for (let back = 0; back < 4000; back += 170) cuts.push(size - back);
    const seen: string[] = [];
    for (const at of cuts.toSorted((a, b) => a - b)) {
      await rm(directory.dir, { recursive: true });
      await cp(whole, directory.dir, { recursive: true });
      await writeFile(journal, journals.find(({ until }) => at < until)?.bytes ?? "");
      await truncate(join(directory.dir, file), at);
      await directory.use(async (stores) => {
        const now = await stores.held();
        expect(now?.identity.incarnation, `cut at ${at} of ${size}`).toBeOneOf([1, 2]);
        if (now?.identity.incarnation === 1) {
          expect(now).toEqual(former);
          seen.push("former");
        } else {
          const { identity, hardState } = RECOVERED;
          expect(now).toMatchObject({ identity, hardState, entries: [], snapshot: { meta: RECOVERED.meta } });
          expect(Buffer.compare(RECOVERED.body, Buffer.from(now?.snapshot?.body ?? []))).toBe(0);
          seen.push("new");
        }
        const loaded = await stores.snapshots.load(); // Loading deletes orphaned snapshot parts.
        expect(loaded?.meta).toEqual(now?.snapshot?.meta);
        // `toEqual` is slow on large buffers.
        expect(Buffer.compare(Buffer.from(loaded?.body ?? []), Buffer.from(now?.snapshot?.body ?? []))).toBe(
          0,
        );
        expect(await stores.log.load()).toMatchObject({ entries: now?.entries, cut: 0 });
      });
      await directory.tamper(async (db) => {
        const parts = await db.keys(prefixRange(KEYS.snapshotPart)).all();
        expect(parts).toHaveLength(2); // Two one-part snapshots, or one two-part snapshot.
      });
    }
    expect(seen).toEqual(seen.toSorted()); // Once a cut yields the new cluster, all later cuts do.
    expect(new Set(seen).size).toBe(2);
  },
);

test("recovery deletes the previous log and snapshots", async () => {
  await directory.use(writeFormer);
  await directory.use((stores) => stores.recover({ ...RECOVERED, body: Buffer.from("small") }));
  await directory.tamper(async (db) => {
    expect(await db.keys(prefixRange("log/")).all()).toEqual([KEYS.hardState]);
    expect(await db.keys(prefixRange("snapshot/")).all()).toHaveLength(2); // One snapshot header and one part.
  });
});

test("reading the stored state gives a consistent view despite concurrent writes", async () => {
  await directory.use(async (stores) => {
    await writeFormer(stores);
    const before = await stores.held();
    const started = Promise.withResolvers<void>();
    const changed = Promise.withResolvers<void>();
    // Block the first read (the identity), so that the rest is read after the store has changed.
    const slow = vi.spyOn(Level.prototype, "get");
    slow.mockImplementationOnce(async function (this: RawDatabase, key: unknown, options: object) {
      started.resolve();
      await changed.promise;
      slow.mockRestore();
      return this.get(key as string, options);
    });
    const reading = stores.held();
    await started.promise;
    await stores.log.append({ truncateFrom: null, entries: entries(41, 60), hardState: null, sync: true });
    for (const index of [45, 50]) {
      await stores.snapshots.save({ index, term: 1, config: CONFIG }, Buffer.from(`state ${index}`));
    }
    await stores.log.compact(50);
    await stores.recover({ ...RECOVERED, body: Buffer.from("small") });
    changed.resolve();
    expect(await reading).toEqual(before);
    expect((await stores.held())?.identity).toEqual(RECOVERED.identity);
  });
});

test("reading the stored state skips a torn tail without truncating it", async () => {
  await directory.use(writeFormer);
  await directory.tamper((db) => flipBit(db, numberedKey(KEYS.entry, 40)));
  expect((await held())?.entries).toEqual(entries(16, 39));
  expect(await directory.use((stores) => stores.log.load())).toMatchObject({ cut: 1 });
  await directory.tamper((db) => flipBit(db, numberedKey(KEYS.entry, 38)));
  await expect(held()).rejects.toThrow("the log entry 38 fails its checksum");
});

test("reading the stored state uses the older snapshot if the newest is damaged", async () => {
  await directory.use(writeFormer);
  await directory.tamper(async (db) => {
    const keys = await db.keys(prefixRange(KEYS.snapshotHead)).all();
    await flipBit(db, keys.at(-1) ?? "");
  });
  expect((await held())?.snapshot?.meta.index).toBe(10);
});
