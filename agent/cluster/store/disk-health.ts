import { constants, open, unlink, type FileHandle } from "node:fs/promises";

import { isDiskFullError, type JournaledWriter } from "./journaled-writer.ts";
import type { Scrub } from "./store-scrubber.ts";
import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { WriteFailed, type StoreDamaged, type StoreDisk } from "#agent/ports/cluster-stores.ts";
import type { Log } from "#agent/ports/log.ts";

/** Bytes overwritten by a disk probe: one block on most file systems. */
const CANARY_BYTES = 4096;
/** Size of the test write that confirms free space; larger than a few freed blocks. */
const WRITE_TEST_BYTES = 256 * 1024;

interface Deps {
  readonly writes: JournaledWriter;
  readonly scrub: Scrub;
  readonly log: Log;
  /** Closes and reopens LevelDB, and invalidates cached contents. */
  readonly reopenDatabase: () => Promise<void>;
}

/** Health checks for LevelDB's disk. Uses the sibling files `DIR.canary` for probes and, briefly, `DIR.proof`. */
export class LevelDisk implements StoreDisk, AsyncDisposable {
  readonly path: string;
  readonly #deps: Deps;
  #canary: FileHandle | null = null;

  constructor(deps: Deps, options: { readonly dir: string }) {
    this.#deps = deps;
    this.path = options.dir;
  }

  get failure(): WriteFailed | null {
    return this.#deps.writes.failure;
  }

  space(): Promise<{ freeBytes: number; totalBytes: number }> {
    return readDiskSpace(this.path);
  }

  async probe(): Promise<void> {
    try {
      this.#canary ??= await open(`${this.path}.canary`, constants.O_RDWR | constants.O_CREAT, 0o600);
      await this.#canary.write(Buffer.alloc(CANARY_BYTES), 0, CANARY_BYTES, 0);
      await this.#canary.datasync();
    } catch (error) {
      await this.#closeCanary();
      throw new WriteFailed(error, { full: isDiskFullError(error) });
    }
  }

  async scrub(): Promise<StoreDamaged | null> {
    // Flush first: the scrub does not read the journal, so data should not stay there for long.
    await this.#deps.writes.flush().catch(() => undefined);
    return this.#deps.writes.damage ?? this.#deps.scrub.next();
  }

  get scrubbedAll(): boolean {
    return this.#deps.scrub.roundIsOver;
  }

  async reopen(): Promise<void> {
    const { writes, scrub, reopenDatabase, log } = this.#deps;
    await this.#testWrite();
    await writes.idle();
    await reopenDatabase();
    await writes.reopened();
    scrub.reset();
    log.info({ path: this.path }, "reopened the stores");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#closeCanary();
  }

  /** Tests that the disk can allocate and sync new blocks. */
  async #testWrite(): Promise<void> {
    const path = `${this.path}.proof`;
    try {
      const file = await open(path, "w", 0o600);
      try {
        await file.write(Buffer.alloc(WRITE_TEST_BYTES, 1));
        await file.sync();
      } finally {
        await file.close();
        await unlink(path);
      }
    } catch (error) {
      throw new WriteFailed(error, { full: isDiskFullError(error) });
    }
  }

  async #closeCanary(): Promise<void> {
    const canary = this.#canary;
    this.#canary = null;
    await canary?.close().catch(() => undefined); // The probe file's contents do not matter.
  }
}
