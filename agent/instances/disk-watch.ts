import { stat } from "node:fs/promises";

import { spaceUnder } from "#agent/files/space.ts";
import type { Beat, Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  fillerOf,
  isShort,
  LOOK_MS_MIN,
  nextLookMs,
  reserveOf,
  type Weighed,
} from "#shared/instances/reserve.ts";
import { DISK_TEMPLATES } from "#shared/model/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { pruneRetired } from "./disks/retired.ts";
import type { Drivers } from "./drivers/driver.ts";
import type { Storage } from "./storage.ts";

const MIB = 1024 * 1024;
/** Maximum age of the per-instance usage figures while the disk is low on space. */
const WEIGHED_MS_MAX = 60_000;
/**
 * Measuring usage walks all files. While something other than an instance fills the disk, it may take at most this
 * fraction of the time.
 */
const WEIGHING_PART = 0.05;
/** Check interval while no instance is running or the disk cannot be queried. */
const IDLE_MS = 10_000;

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly registry: Pick<Registry, "state">;
  readonly drivers: Drivers;
  readonly storage: Pick<Storage, "local" | "folderOf" | "onDisksOf">;
  /** Returns the UUIDs of the running instances. */
  readonly running: () => readonly string[];
}

export async function disksOf(folders: readonly string[]): Promise<readonly string[]> {
  const disks = new Map<number, string>();
  for (const folder of folders) disks.set((await stat(folder)).dev, folder);
  return [...disks.values()];
}

/**
 * Prevents instances from filling a disk that the agent and databases need, by killing the instance that consumes the
 * reserve.
 */
export class DiskWatch implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #path: string;
  #before: (Weighed & { readonly atMs: number }) | null = null;
  #beat: Beat | null = null;
  #looking: Promise<void> | null = null;
  #hasFailed = false;

  constructor(deps: Deps, path: string) {
    this.#deps = deps;
    this.#path = path;
  }

  start(): void {
    this.#beat = this.#deps.clock.every(LOOK_MS_MIN, () => {
      this.#looking ??= this.#beatOnce().finally(() => (this.#looking = null));
    });
  }

  /** Triggers a check. Call when an instance has started. */
  rouse(): void {
    this.#beat?.rouse();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#beat?.[Symbol.dispose]();
    await this.#looking;
  }

  async #beatOnce(): Promise<void> {
    this.#beat?.rest(
      await this.#look().catch((error: unknown) => {
        this.#complain(error);
        return IDLE_MS;
      }),
    );
  }

  #complain(err: unknown): void {
    if (!this.#hasFailed) this.#deps.log.warn({ err }, "failed to measure the disk usage of instances");
    this.#hasFailed = true;
  }

  /** Checks free space and returns the delay until the next check. */
  async #look(): Promise<number> {
    const { log, clock } = this.#deps;
    const running = this.#running;
    if (running.length === 0) return IDLE_MS;
    const disk = await spaceUnder(this.#path);
    if (!isShort(disk)) {
      this.#before = null;
      return nextLookMs(disk);
    }
    await pruneRetired(this.#deps.storage.local).catch((error: unknown) => this.#complain(error));
    const before = this.#before;
    const isOld = before === null || clock.monotonicMs() - before.atMs > WEIGHED_MS_MAX;
    if (!isOld && (disk.freeBytes >= reserveOf(disk) || disk.freeBytes >= before.freeBytes))
      return nextLookMs(disk);
    const startedMs = clock.monotonicMs();
    const taken = (await Promise.all(running.map((one) => this.#weigh(one)))).flat();
    const now = { ...(await spaceUnder(this.#path)), taken: new Map(taken), atMs: clock.monotonicMs() };
    this.#before = now;
    if (before === null || now.freeBytes >= reserveOf(now)) return nextLookMs(now);
    const filler = fillerOf(before, now);
    if (filler === null) return Math.max(nextLookMs(now), (now.atMs - startedMs) / WEIGHING_PART);
    const stay = Math.round(reserveOf(now) / MIB);
    const why = `it took the last of its host's disk, of which ${stay} MiB stay free; make room, then start it`;
    log.error(
      { instance: filler, free_bytes: now.freeBytes },
      "killing an instance that is filling the disk",
    );
    for (const { uuid, kind } of running) if (uuid === filler) await this.#deps.drivers[kind].end(uuid, why);
    return nextLookMs(now);
  }

  /** Running instances on local storage. Those on shared storage cannot fill this host's disk. */
  get #running(): readonly Instance[] {
    const { registry, running } = this.#deps;
    const all = running().flatMap((uuid) => registry.state.instances.get(uuid) ?? []);
    return all.filter(({ diskTemplate }) => !DISK_TEMPLATES[diskTemplate].isShared);
  }

  /**
   * Measures an instance's usage excluding its disks, which may grow to their allotted size. Returns no entry on
   * failure, so that other instances are still measured.
   */
  async #weigh(instance: Instance): Promise<readonly (readonly [string, number])[]> {
    const { storage, drivers } = this.#deps;
    const { uuid, kind } = instance;
    try {
      const bytes = await drivers[kind].taken(uuid, storage.folderOf(instance));
      return [[uuid, bytes - (await storage.onDisksOf(instance))]];
    } catch (error) {
      this.#complain(error);
      return [];
    }
  }
}
