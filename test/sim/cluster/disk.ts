import type { ProcessLifetime } from "./process-lifetime.ts";
import type { Schedule } from "./virtual-time.ts";
import { WriteFailed, type StoreDisk, type Stores } from "#agent/ports/cluster-stores.ts";
import type { Prng } from "#shared/lib/prng.ts";
import {
  copyOf,
  emptyContent,
  heldIn,
  storeWriters,
  type DiskChange,
  type DiskContent,
} from "#test/support/store-content.ts";

export interface DiskConditions {
  /** Maximum write latency. */
  readonly delayMsMax: number;
  /** Probability that a write fails. A failed write may still have reached the disk. */
  readonly failure: number;
  /** Whether the disk is full, which fails every write. */
  readonly full: boolean;
}

export const GOOD_DISK: DiskConditions = { delayMsMax: 2, failure: 0, full: false };

const SIZE_BYTES = 1e9;

/**
 * Simulated disk that persists across restarts. Batches are atomic and ordered, and a synced batch makes itself and all
 * earlier ones durable. A process crash keeps a random prefix of the in-flight batches. A power failure keeps only a
 * random prefix of all unsynced batches.
 */
export class SimDisk {
  conditions: DiskConditions = GOOD_DISK;
  readonly #schedule: Schedule;
  readonly #prng: Prng;
  readonly #uuid: string;
  #durable = emptyContent();
  #visible = emptyContent();
  /** Writes that are visible to readers but not yet synced. */
  #unsynced: DiskChange[] = [];
  #inFlight: DiskChange[] = [];
  #busyUntilMs = 0;

  constructor(
    deps: { readonly schedule: Schedule; readonly prng: Prng },
    options: { readonly uuid: string },
  ) {
    this.#schedule = deps.schedule;
    this.#prng = deps.prng;
    this.#uuid = options.uuid;
  }

  /** The disk content currently visible to readers. */
  get content(): Readonly<DiskContent> {
    return this.#visible;
  }

  /** Delays new writes until `ms` has passed. */
  stall(ms: number): void {
    this.#busyUntilMs = Math.max(this.#busyUntilMs, this.#schedule.nowMs + ms);
  }

  crash(powerCut: boolean): void {
    const sure = powerCut ? [] : this.#unsynced;
    const unsure = powerCut ? [...this.#unsynced, ...this.#inFlight] : this.#inFlight;
    const kept = [...sure, ...unsure.slice(0, this.#prng.below(unsure.length + 1))];
    for (const change of kept) change(this.#durable);
    this.#visible = copyOf(this.#durable);
    this.#unsynced = [];
    this.#inFlight = [];
    this.#busyUntilMs = 0;
  }

  /** Opens the disk's stores for one process. */
  open(lifetime: ProcessLifetime): Stores & { readonly disk: StoreDisk } {
    let host: Promise<{ uuid: string; starts: number }> | null = null;
    /** As in the real store, a failed write leaves the content unknown, so further writes are rejected. */
    let failure: WriteFailed | null = null;
    const read = <T>(get: (content: DiskContent) => T): Promise<T> =>
      new Promise((resolve) => {
        if (!lifetime.dies("disk")) lifetime.after(1, () => resolve(get(this.#visible)));
      });
    const write = async (sync: boolean, change: DiskChange): Promise<void> => {
      if (failure !== null) throw failure;
      try {
        await this.#write(lifetime, sync, change);
      } catch (error) {
        if (error instanceof WriteFailed) failure = error;
        throw error;
      }
    };
    const countStart = async (): Promise<{ uuid: string; starts: number }> => {
      const before = await read((content) => content.host);
      const now = { uuid: this.#uuid, starts: (before?.starts ?? 0) + 1 };
      await write(true, (content) => void (content.host = now));
      return now;
    };
    const { log, save, recover, forgetCluster } = storeWriters(write);
    return {
      log: {
        ...log,
        load: () => read(({ hardState, entries }) => ({ hardState, entries: [...entries], cut: 0 })),
      },
      snapshots: { load: () => read((content) => content.snapshot), save },
      identity: {
        host: () => (host ??= countStart()),
        peer: () => read((content) => content.peer),
        savePeer: (peer) => write(true, (content) => void (content.peer = peer)),
        cluster: () => read((content) => content.cluster),
        saveCluster: (identity) => write(true, (content) => void (content.cluster = identity)),
      },
      bootstrap: {
        load: () => read((content) => content.bootstrap),
        save: (state) => write(true, (content) => void (content.bootstrap = state)),
      },
      recover,
      held: () => read(heldIn),
      purgeDeletedData: () => Promise.resolve(),
      forgetCluster,
      disk: {
        path: "/simulated",
        get failure() {
          return failure;
        },
        space: () =>
          read(() => ({ totalBytes: SIZE_BYTES, freeBytes: this.conditions.full ? 0 : SIZE_BYTES / 2 })),
        probe: () => this.#write(lifetime, true, () => undefined),
        scrub: () => read(() => null),
        scrubbedAll: true,
        reopen: async () => {
          await this.#write(lifetime, true, () => undefined);
          failure = null;
        },
      },
    };
  }

  #write(lifetime: ProcessLifetime, sync: boolean, change: DiskChange): Promise<void> {
    const { delayMsMax, failure, full } = this.conditions;
    return new Promise((resolve, reject) => {
      if (lifetime.dies("disk")) return;
      const fails = full || this.#prng.chance(failure);
      // A failed write may still have reached the disk.
      const effect = fails && this.#prng.chance(0.5) ? (): void => undefined : change;
      this.#inFlight.push(effect);
      const { nowMs } = this.#schedule;
      this.#busyUntilMs = Math.max(this.#busyUntilMs, nowMs) + this.#prng.between(1, delayMsMax);
      this.#schedule.after(this.#busyUntilMs - nowMs, () => {
        if (!lifetime.alive) return;
        this.#inFlight.shift();
        try {
          effect(this.#visible);
        } catch (error) {
          lifetime.enter(() => reject(error));
          return;
        }
        this.#unsynced.push(effect);
        if (sync && !fails) {
          for (const each of this.#unsynced.splice(0)) each(this.#durable);
        }
        if (lifetime.dies("disk")) return;
        lifetime.enter(() => {
          if (fails) reject(new WriteFailed(new Error(full ? "ENOSPC" : "EIO"), { full }));
          else resolve();
        });
      });
    });
  }
}
