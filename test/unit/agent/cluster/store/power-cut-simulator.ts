import { cp, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { Level } from "level";
import { vi } from "vitest";

import type { BatchOperation } from "#agent/cluster/store/leveldb.ts";
import { Journal } from "#agent/cluster/store/write-ahead-journal.ts";
import type { DiskStores } from "#agent/cluster/store/open-stores.ts";

import type { RawDatabase, StoreFixture } from "./store-fixture.ts";

interface Batch {
  readonly steps: readonly BatchOperation[];
  readonly sync: boolean;
}

/** A possible crash point: the number of database batches written so far and the journal's contents. */
interface CrashPoint {
  readonly given: number;
  readonly journal: Buffer;
}

/** The only overload of Level's `batch` that the stores use. */
type WriteBatch = (
  this: RawDatabase,
  steps: BatchOperation[],
  options: { readonly sync: boolean },
) => Promise<void>;

/**
 * Runs `work` on a cleanly closed store, then calls `verify` for every disk state that a power cut could have left,
 * from before the work to after it. Returns the number of states.
 *
 * Each state has the whole journal (synced on every write) and all synced batches. It has all, none or only the last of
 * the unsynced batches: LevelDB may have rotated its write-ahead log and lost the old file.
 */
export async function cutPowerDuring(
  directory: StoreFixture,
  work: (stores: DiskStores) => Promise<void>,
  verify: (stores: DiskStores, isDone: boolean) => Promise<void>,
): Promise<number> {
  const { before, batches, moments: crashPoints } = await recordWrites(directory, work);
  let disks = 0;
  for (const [n, { given, journal }] of crashPoints.entries()) {
    const had = batches.slice(0, given);
    const last = had.findLast(({ sync }) => !sync);
    const variants = [
      had,
      had.filter(({ sync }) => sync),
      had.filter((batch) => batch.sync || batch === last),
    ];
    for (const some of last === undefined ? [had] : variants) {
      await rm(directory.dir, { recursive: true });
      await cp(before, directory.dir, { recursive: true });
      await directory.tamper(async (db) => {
        for (const { steps } of some) await db.batch([...steps]);
      });
      await writeFile(`${directory.dir}.journal`, journal);
      await directory.use((stores) => verify(stores, n === crashPoints.length - 1));
      disks += 1;
    }
  }
  return disks;
}

async function recordWrites(directory: StoreFixture, work: (stores: DiskStores) => Promise<void>) {
  const before = join(directory.root, "before");
  await cp(directory.dir, before, { recursive: true });
  const batches: Batch[] = [];
  const crashPoints: CrashPoint[] = [];
  const recordCrashPoint = async (): Promise<void> => {
    const given = batches.length;
    crashPoints.push({ given, journal: await readFile(`${directory.dir}.journal`) });
  };

  // oxlint-disable-next-line typescript/unbound-method -- called with the right `this` below
  const realBatch = Level.prototype.batch as WriteBatch;
  const batch = vi.spyOn(Level.prototype as unknown as { batch: WriteBatch }, "batch");
  batch.mockImplementation(async function (this: RawDatabase, steps, options) {
    await realBatch.call(this, steps, options);
    batches.push({ steps: [...steps], sync: options.sync });
    await recordCrashPoint();
  });
  // oxlint-disable-next-line typescript/unbound-method -- called with the right `this` below
  const write = Journal.prototype.append;
  const append = vi.spyOn(Journal.prototype, "append");
  append.mockImplementation(async function (this: Journal, ...args) {
    await write.apply(this, args);
    await recordCrashPoint();
  });
  try {
    await directory.use(async (stores) => {
      crashPoints.length = 0; // Discard the crash points recorded while opening the store.
      await recordCrashPoint();
      await work(stores);
      await recordCrashPoint();
      // Stop recording: the writes of a clean shutdown do not happen in a power cut.
      batch.mockRestore();
      append.mockRestore();
    });
  } finally {
    batch.mockRestore();
    append.mockRestore();
  }
  return { before, batches, moments: crashPoints };
}
