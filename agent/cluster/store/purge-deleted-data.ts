import type { JournaledWriter } from "./journaled-writer.ts";
import { type Database, readsOf } from "./leveldb.ts";
import type { Log } from "#agent/ports/log.ts";

interface Deps {
  readonly db: Database;
  readonly writes: Pick<JournaledWriter, "clearJournal">;
  readonly log: Log;
}

/**
 * Erases deleted records, such as password verifiers and database logins, from the store's files. The journal retains
 * them until overwritten, and LevelDB until compaction.
 */
export class DeletedDataPurger {
  readonly #deps: Deps;
  /** Whether the store's files are free of deleted data. Initially false: an earlier run may have left some. */
  #cleared = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Purges deleted data; set `removed` right after a deletion. Never rejects, as the deletion succeeded. */
  async clear({ removed }: { readonly removed: boolean }): Promise<void> {
    if (this.#cleared && !removed) return;
    this.#cleared = false;
    const { db, writes, log } = this.#deps;
    try {
      await writes.clearJournal();
      await compactTables(db);
      this.#cleared = true;
    } catch (error) {
      log.warn({ err: error }, "store files may still contain deleted data");
    }
  }
}

/**
 * Compacts LevelDB twice, each time after active reads end. A read that predates a deletion pins the old values, and
 * one during compaction pins the old tables, which the second, trivial compaction removes.
 */
async function compactTables(db: Database): Promise<void> {
  // `compactRange` exists on Node but is missing from Level's cross-platform types.
  const nodeDb = db as Database & { compactRange(first: string, last: string): Promise<void> };
  for (const last of ["~", "!"]) {
    await readsOf(db).ended();
    await nodeDb.compactRange("!", last);
  }
}
