import { constants } from "node:fs";
import { cp, mkdtemp, readdir, readFile, readlink, rm, stat, unlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { Level } from "level";
import { afterEach, beforeEach, expect, test } from "vitest";

import { StoreDamaged } from "#agent/ports/cluster-stores.ts";
import { initBatchCounter, JournaledWriter } from "#agent/cluster/store/journaled-writer.ts";
import type { Database, BatchOperation } from "#agent/cluster/store/leveldb.ts";
import { Prng } from "#shared/lib/prng.ts";

// A power cut preserves the whole journal but only the synced part of the database. These tests simulate that by
// copying the database directory after each synced batch.

let root: string;
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "muster-journal-"));
});
afterEach(() => rm(root, { recursive: true, force: true }));

const path = (name: string): string => join(root, name);
const level = (name: string): Database =>
  new Level<string, Uint8Array>(path(name), { valueEncoding: "view" });

/** Copies the database to the `synced` directory after each synced batch. */
function watchSyncs(db: Database): void {
  const batch = db.batch.bind(db) as (steps: unknown, options: { sync: boolean }) => Promise<void>;
  const watched = async (steps: unknown, options: { sync: boolean }): Promise<void> => {
    await batch(steps, options);
    while (options.sync && !(await tryCopyDatabase())) await new Promise((resolve) => setImmediate(resolve));
  };
  Object.assign(db, { batch: watched });
}

/** Copies the database directory. Returns false if a concurrent compaction made the copy inconsistent. */
async function tryCopyDatabase(): Promise<boolean> {
  const files = async (): Promise<string> => {
    const names = (await readdir(path("db"))).toSorted();
    const sizes = names.map(
      async (name) => `${name} ${(await stat(path(`db/${name}`)).catch(() => null))?.size}`,
    );
    return (await Promise.all(sizes)).join("\n");
  };
  const before = await files();
  await rm(path("synced"), { recursive: true, force: true });
  try {
    await cp(path("db"), path("synced"), { recursive: true });
  } catch {
    return false;
  }
  return before === (await files());
}

async function withWrites(use: (writes: JournaledWriter) => Promise<void>): Promise<void> {
  await using db = level("db");
  await db.open();
  if (await initBatchCounter(db)) {
    await db.close();
    await db.open();
  }
  watchSyncs(db);
  await using writes = await JournaledWriter.open(db, path("journal"));
  await use(writes);
}

/** Returns the test keys and values in the database after recovery from a simulated power cut. */
async function afterPowerCut(synced = "synced"): Promise<Map<string, string>> {
  await rm(path("cut"), { recursive: true, force: true });
  await cp(path(synced), path("cut"), { recursive: true });
  await cp(path("journal"), path("cut.journal"));
  await using db = level("cut");
  await using _writes = await JournaledWriter.open(db, path("cut.journal"));
  const found = await db.iterator({ gte: "k", lt: "l" }).all();
  return new Map(found.map(([key, value]) => [key, Buffer.from(value).toString("latin1")]));
}

/** Yields random batches, each with the expected database contents after it. */
function* batches(
  seed: number,
  count: number,
  bytesMax: number,
): Generator<[BatchOperation[], Map<string, string>]> {
  const prng = new Prng(seed);
  const held = new Map<string, string>();
  for (let n = 1; n <= count; n += 1) {
    const steps: BatchOperation[] = [];
    for (let i = 0; i <= prng.below(4); i += 1) {
      const key = `k${prng.below(30)}`;
      if (prng.chance(0.2)) {
        steps.push({ type: "del", key });
        held.delete(key);
      } else {
        const text = `${n} `.padEnd(prng.below(bytesMax), "x");
        steps.push({ type: "put", key, value: Buffer.from(text) });
        held.set(key, text);
      }
    }
    yield [steps, held];
  }
}

test.each([
  [1, "small", 400, 2000],
  [2, "such that fill the journal several times", 400, 60_000],
  [3, "of which some are too large for it", 60, 600_000],
])(
  "a power cut loses no acknowledged batch (seed %i: batches %s)",
  { timeout: 60_000 },
  async (seed, _what, count, bytesMax) => {
    const prng = new Prng(seed);
    let cuts = 0;
    await withWrites(async (writes) => {
      for (const [steps, held] of batches(seed, count, bytesMax)) {
        await writes.writeAhead(steps);
        if (!prng.chance(20 / count)) continue;
        await writes.idle(); // The database copy may otherwise still be in progress.
        expect(await afterPowerCut()).toEqual(held);
        cuts += 1;
      }
    });
    expect(cuts).toBeGreaterThan(5);
  },
);

const put = (value: string): BatchOperation[] => [{ type: "put", key: "k", value: Buffer.from(value) }];

/**
 * Writes "1" to "9", drops them from the database, applies `change` to the journal, and returns the recovered value.
 */
async function recoverNineWrites(change: (journal: Buffer) => void): Promise<string | undefined> {
  await withWrites(async (writes) => {
    for (let n = 1; n <= 9; n += 1) await writes.writeAhead(put(String(n)));
    const journal = await readFile(path("journal"));
    change(journal);
    await writeFile(path("journal.changed"), journal);
    await rm(path("before"), { recursive: true, force: true });
    await cp(path("synced"), path("before"), { recursive: true }); // Copy now: a clean close flushes the writes to the database.
  });
  await rm(path("journal"));
  await cp(path("journal.changed"), path("journal"));
  return (await afterPowerCut("before")).get("k");
}

/** Returns the offset of journal record `n`. Each takes one sector; record 0 marks the opening. */
const sector = (n: number): number => n * 512;

test("drops a torn last record and reports earlier corruption as damage", async () => {
  expect(await recoverNineWrites(() => undefined)).toBe("9");
  expect(await recoverNineWrites((journal) => journal.fill(0, sector(9) + 20, sector(10)))).toBe("8");
  await expect(
    recoverNineWrites((journal) => journal.fill(0, sector(5) + 20, sector(5) + 30)),
  ).rejects.toThrow(/lost writes that were on disk \(\d+ of \d+ remain without a gap\)/);
});

test("ignores a valid record from another run even if it has the next sequence number", async () => {
  await recoverNineWrites(() => undefined);
  for (const name of ["db", "journal"]) await cp(path(name), path(`${name}.kept`), { recursive: true });
  let foreign = Buffer.alloc(0);
  await withWrites(async (writes) => {
    for (let n = 1; n <= 10; n += 1) await writes.writeAhead(put("of another life"));
    foreign = (await readFile(path("journal"))).subarray(sector(10), sector(11));
  });
  // Restore the saved database and journal so that the next run diverges from the same point.
  for (const name of ["db", "journal"]) {
    await rm(path(name), { recursive: true });
    await cp(path(`${name}.kept`), path(name), { recursive: true });
  }
  expect(await recoverNineWrites((journal) => foreign.copy(journal, sector(10)))).toBe("9");
});

test("opens the journal with O_DSYNC", async () => {
  await withWrites(async () => {
    for (const fd of await readdir("/proc/self/fd")) {
      if ((await readlink(`/proc/self/fd/${fd}`).catch(() => "")) !== path("journal")) continue;
      const [, flags = ""] = /flags:\s+(\d+)/.exec(await readFile(`/proc/self/fdinfo/${fd}`, "utf8")) ?? [];
      expect(Number.parseInt(flags, 8) & constants.O_DSYNC).toBe(constants.O_DSYNC);
      return;
    }
    throw new Error("nobody has the journal open");
  });
});

test("reports damage if the journal is missing or from a later run than the database", async () => {
  await recoverNineWrites(() => undefined);
  await cp(path("journal"), path("kept"));
  await unlink(path("journal"));
  await expect(withWrites(() => Promise.resolve())).rejects.toThrow(/journal .* is missing/);
  await cp(path("kept"), path("journal"));
  await cp(path("db"), path("older"), { recursive: true });
  await withWrites((writes) => writes.write(put("10")));
  await rm(path("db"), { recursive: true });
  await cp(path("older"), path("db"), { recursive: true });
  await expect(withWrites(() => Promise.resolve())).rejects.toBeInstanceOf(StoreDamaged);
});

test("the journal has owner-only permissions and a fixed size", async () => {
  const sizes: number[] = [];
  await withWrites(async (writes) => {
    for (let n = 0; n < 100; n += 1) {
      await writes.writeAhead(put("x".repeat(100_000)));
      sizes.push((await stat(path("journal"))).size);
    }
  });
  expect(new Set(sizes)).toEqual(new Set([4 * 1024 * 1024]));
  expect((await stat(path("journal"))).mode & 0o777).toBe(0o600);
});
