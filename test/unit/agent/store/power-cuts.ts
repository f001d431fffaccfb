import { cp, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { Level } from "level";
import { vi } from "vitest";

import type { Step } from "#agent/store/database.ts";
import { Journal } from "#agent/store/journal.ts";
import type { DiskStores } from "#agent/store/open.ts";

import type { RawDatabase, StoreFolder } from "./store-folder.ts";

interface Batch {
  readonly steps: readonly Step[];
  readonly sync: boolean;
}

/** A possible crash point: the number of database batches written so far and the journal's contents. */
interface Moment {
  readonly given: number;
  readonly journal: Buffer;
}

/** The only overload of Level's `batch` that the stores use. */
type GiveBatch = (this: RawDatabase, steps: Step[], options: { readonly sync: boolean }) => Promise<void>;

/**
 * Runs `work` on a cleanly closed store, then calls `verify` for every disk state that a power cut could have left,
 * from before the work to after it. Returns the number of states.
 *
 * Each state has the whole journal (synced on every write) and all synced batches. It has all, none or only the last of
 * the unsynced batches: LevelDB may have rotated its write-ahead log and lost the old file.
 */
export async function cutPowerDuring(
  folder: StoreFolder,
  work: (stores: DiskStores) => Promise<void>,
  look: (stores: DiskStores, isDone: boolean) => Promise<void>,
): Promise<number> {
  const { before, batches, moments } = await watched(folder, work);
  let disks = 0;
  for (const [n, { given, journal }] of moments.entries()) {
    const had = batches.slice(0, given);
    const last = had.findLast(({ sync }) => !sync);
    const kept = [had, had.filter(({ sync }) => sync), had.filter((batch) => batch.sync || batch === last)];
    for (const some of last === undefined ? [had] : kept) {
      await rm(folder.dir, { recursive: true });
      await cp(before, folder.dir, { recursive: true });
      await folder.tamper(async (db) => {
        for (const { steps } of some) await db.batch([...steps]);
      });
      await writeFile(`${folder.dir}.journal`, journal);
      await folder.use((stores) => look(stores, n === moments.length - 1));
      disks += 1;
    }
  }
  return disks;
}

async function watched(folder: StoreFolder, work: (stores: DiskStores) => Promise<void>) {
  const before = join(folder.root, "before");
  await cp(folder.dir, before, { recursive: true });
  const batches: Batch[] = [];
  const moments: Moment[] = [];
  const note = async (): Promise<void> => {
    const given = batches.length;
    moments.push({ given, journal: await readFile(`${folder.dir}.journal`) });
  };

  // oxlint-disable-next-line typescript/unbound-method -- called with the right `this` below
  const give = Level.prototype.batch as GiveBatch;
  const batch = vi.spyOn(Level.prototype as unknown as { batch: GiveBatch }, "batch");
  batch.mockImplementation(async function (this: RawDatabase, steps, options) {
    await give.call(this, steps, options);
    batches.push({ steps: [...steps], sync: options.sync });
    await note();
  });
  // oxlint-disable-next-line typescript/unbound-method -- called with the right `this` below
  const write = Journal.prototype.append;
  const append = vi.spyOn(Journal.prototype, "append");
  append.mockImplementation(async function (this: Journal, ...args) {
    await write.apply(this, args);
    await note();
  });
  try {
    await folder.use(async (stores) => {
      moments.length = 0; // Discard the crash points recorded while opening the store.
      await note();
      await work(stores);
      await note();
      // Stop recording: the writes of a clean shutdown do not happen in a power cut.
      batch.mockRestore();
      append.mockRestore();
    });
  } finally {
    batch.mockRestore();
    append.mockRestore();
  }
  return { before, batches, moments };
}
