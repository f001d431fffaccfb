import { copyOf, emptyContent, heldIn, storeWriters, type DiskContent } from "#test/support/store-content.ts";
import { WriteFailed, type StoreDamaged, type StoreDisk, type Stores } from "#agent/ports/cluster-stores.ts";

/**
 * An in-memory disk that outlives the stores opened on it. An unsynced write is visible immediately, but `cutPower()`
 * discards it unless a later synced write has copied it to `durable`.
 */
export class MemoryDisk {
  visible: DiskContent = emptyContent();
  durable: DiskContent = emptyContent();
  /** If set, every write rejects with this error and changes nothing. */
  broken: Error | null = null;
  /** Awaited before each write, to simulate a slow disk or inspect intermediate state. */
  beforeWrite: () => Promise<void> = () => Promise.resolve();
  /** The simulated file system's free and total space. */
  space = { freeBytes: 1e9, totalBytes: 2e9 };
  /** The corruption that the next scrub reports, if any. */
  damage: StoreDamaged | null = null;
  /** Number of synced log batches, used to count group commits. */
  syncs = 0;
  /** Number of scrub calls so far. */
  scrubs = 0;

  cutPower(): void {
    this.visible = copyOf(this.durable);
  }

  /** Applies the change or rejects. With `sync`, it also makes all earlier writes durable. */
  async write(sync: boolean, change: (content: DiskContent) => void): Promise<void> {
    await this.beforeWrite();
    if (this.broken !== null) throw this.broken;
    change(this.visible);
    if (!sync) return;
    this.durable = copyOf(this.visible);
  }
}

/** Implements agent/ports/cluster-stores.ts on a `MemoryDisk`. Passes the same contract tests as the real store. */
export function openMemoryStores(disk: MemoryDisk): Stores & { disk: StoreDisk } & AsyncDisposable {
  let failure: WriteFailed | null = null;
  /** As in the real store, all writes fail after the first failure. */
  const write = async (sync: boolean, change: (content: DiskContent) => void): Promise<void> => {
    if (failure !== null) throw failure;
    try {
      await disk.write(sync, change);
    } catch (error) {
      failure ??= writeFailed(error);
      throw failure;
    }
  };
  let host: Promise<{ uuid: string; starts: number }> | null = null;
  const countStart = async (): Promise<{ uuid: string; starts: number }> => {
    const uuid = disk.visible.host?.uuid ?? crypto.randomUUID();
    const now = { uuid, starts: (disk.visible.host?.starts ?? 0) + 1 };
    await write(true, (content) => {
      content.host = now;
    });
    return now;
  };
  const { log, save, recover, forgetCluster } = storeWriters(write);
  return {
    log: {
      ...log,
      load: () =>
        Promise.resolve({ hardState: disk.visible.hardState, entries: [...disk.visible.entries], cut: 0 }),
      append: (batch) => {
        if (batch.sync) disk.syncs += 1;
        return log.append(batch);
      },
    },
    snapshots: { load: () => Promise.resolve(disk.visible.snapshot), save },
    identity: {
      host: () => {
        host ??= countStart();
        return host;
      },
      peer: () => Promise.resolve(disk.visible.peer),
      savePeer: (peer) =>
        write(true, (content) => {
          content.peer = peer;
        }),
      cluster: () => Promise.resolve(disk.visible.cluster),
      saveCluster: (identity) =>
        write(true, (content) => {
          content.cluster = identity;
        }),
    },
    bootstrap: {
      load: () => Promise.resolve(disk.visible.bootstrap),
      save: (state) =>
        write(true, (content) => {
          content.bootstrap = state;
        }),
    },
    disk: {
      path: "/memory",
      get failure() {
        return failure;
      },
      space: () => Promise.resolve(disk.space),
      probe: () =>
        disk
          .write(false, () => undefined)
          .catch((error: unknown) => {
            throw writeFailed(error);
          }),
      scrub: () => {
        disk.scrubs += 1;
        return Promise.resolve(disk.damage);
      },
      scrubbedAll: true,
      reopen: async () => {
        await disk
          .write(true, () => undefined)
          .catch((error: unknown) => {
            throw writeFailed(error);
          });
        failure = null;
      },
    },
    recover,
    held: () => Promise.resolve(heldIn(disk.visible)),
    purgeDeletedData: () => Promise.resolve(),
    forgetCluster,
    [Symbol.asyncDispose]: () => Promise.resolve(),
  };
}

function writeFailed(error: unknown): WriteFailed {
  if (error instanceof WriteFailed) return error;
  return new WriteFailed(error, { full: error instanceof Error && error.message.includes("No space left") });
}
