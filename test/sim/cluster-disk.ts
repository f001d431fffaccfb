import type { Life } from "./cluster-life.ts";
import type { Schedule } from "./cluster-schedule.ts";
import { WriteFailed, type StoreDisk, type Stores } from "#agent/ports/store.ts";
import type { Prng } from "#shared/lib/prng.ts";
import {
  copyOf,
  emptyContent,
  heldIn,
  writers,
  type Change,
  type Content,
} from "#test/support/store-content.ts";

export interface DiskWeather {
  /** Maximum write latency. */
  readonly delayMsMax: number;
  /** Probability that a write fails. A failed write may still have reached the disk. */
  readonly failure: number;
  /** Whether the disk is full, which fails every write. */
  readonly full: boolean;
}

export const GOOD_DISK: DiskWeather = { delayMsMax: 2, failure: 0, full: false };

const SIZE_BYTES = 1e9;

/**
 * Simulated disk that persists across restarts. Batches are atomic and ordered, and a synced batch makes itself and all
 * earlier ones durable. A process crash keeps a random prefix of the in-flight batches. A power failure keeps only a
 * random prefix of all unsynced batches.
 */
export class SimDisk {
  weather: DiskWeather = GOOD_DISK;
  readonly #schedule: Schedule;
  readonly #prng: Prng;
  readonly #uuid: string;
  #durable = emptyContent();
  #seen = emptyContent();
  /** Writes that are visible to readers but not yet synced. */
  #unsynced: Change[] = [];
  #underWay: Change[] = [];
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
  get content(): Readonly<Content> {
    return this.#seen;
  }

  /** Delays new writes until `ms` has passed. */
  stall(ms: number): void {
    this.#busyUntilMs = Math.max(this.#busyUntilMs, this.#schedule.nowMs + ms);
  }

  crash(powerCut: boolean): void {
    const sure = powerCut ? [] : this.#unsynced;
    const unsure = powerCut ? [...this.#unsynced, ...this.#underWay] : this.#underWay;
    const kept = [...sure, ...unsure.slice(0, this.#prng.below(unsure.length + 1))];
    for (const change of kept) change(this.#durable);
    this.#seen = copyOf(this.#durable);
    this.#unsynced = [];
    this.#underWay = [];
    this.#busyUntilMs = 0;
  }

  /** Opens the disk's stores for one process. */
  open(life: Life): Stores & { readonly disk: StoreDisk } {
    let host: Promise<{ uuid: string; starts: number }> | null = null;
    /** As in the real store, a failed write leaves the content unknown, so further writes are rejected. */
    let failure: WriteFailed | null = null;
    const read = <T>(get: (content: Content) => T): Promise<T> =>
      new Promise((resolve) => {
        if (!life.dies("disk")) life.after(1, () => resolve(get(this.#seen)));
      });
    const write = async (sync: boolean, change: Change): Promise<void> => {
      if (failure !== null) throw failure;
      try {
        await this.#write(life, sync, change);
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
    const { log, save, recover, forgetCluster } = writers(write);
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
      clearRemains: () => Promise.resolve(),
      forgetCluster,
      disk: {
        path: "/simulated",
        get failure() {
          return failure;
        },
        space: () =>
          read(() => ({ totalBytes: SIZE_BYTES, freeBytes: this.weather.full ? 0 : SIZE_BYTES / 2 })),
        probe: () => this.#write(life, true, () => undefined),
        scrub: () => read(() => null),
        scrubbedAll: true,
        reopen: async () => {
          await this.#write(life, true, () => undefined);
          failure = null;
        },
      },
    };
  }

  #write(life: Life, sync: boolean, change: Change): Promise<void> {
    const { delayMsMax, failure, full } = this.weather;
    return new Promise((resolve, reject) => {
      if (life.dies("disk")) return;
      const fails = full || this.#prng.chance(failure);
      // A failed write may still have reached the disk.
      const effect = fails && this.#prng.chance(0.5) ? (): void => undefined : change;
      this.#underWay.push(effect);
      const { nowMs } = this.#schedule;
      this.#busyUntilMs = Math.max(this.#busyUntilMs, nowMs) + this.#prng.between(1, delayMsMax);
      this.#schedule.after(this.#busyUntilMs - nowMs, () => {
        if (!life.alive) return;
        this.#underWay.shift();
        try {
          effect(this.#seen);
        } catch (error) {
          life.enter(() => reject(error));
          return;
        }
        this.#unsynced.push(effect);
        if (sync && !fails) {
          for (const each of this.#unsynced.splice(0)) each(this.#durable);
        }
        if (life.dies("disk")) return;
        life.enter(() => {
          if (fails) reject(new WriteFailed(new Error(full ? "ENOSPC" : "EIO"), { full }));
          else resolve();
        });
      });
    });
  }
}
