import { stat } from "node:fs/promises";

import { Loop } from "#agent/lib/clock/loop.ts";
import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  instanceFillingDisk,
  isLowOnSpace,
  CHECK_INTERVAL_MS_MIN,
  nextCheckDelayMs,
  reserveOf,
  type DiskUsageSample,
} from "#shared/instances/disk-space-reserve.ts";
import { entriesBeingRestored } from "#shared/instances/retained-file-plans.ts";
import { DISK_TEMPLATES } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { pruneRetired } from "./disks/retired-disks.ts";
import type { Drivers } from "#agent/instances/drivers/driver-interface.ts";
import type { InstanceStorage } from "./instance-storage.ts";

const MIB = 1024 * 1024;
/** Maximum age of the per-instance usage figures while the disk is low on space. */
const USAGE_AGE_MS_MAX = 60_000;
/**
 * Measuring usage walks all files. While something other than an instance fills the disk, it may take at most this
 * fraction of the time.
 */
const MEASURE_TIME_FRACTION = 0.05;
/** Interval between free space checks while no instance is running or the disk cannot be queried. */
const IDLE_MS = 10_000;

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly registry: Pick<Registry, "state">;
  readonly drivers: Drivers;
  readonly storage: Pick<InstanceStorage, "local" | "directoryOf">;
  /** Returns the UUIDs of the running instances. */
  readonly running: () => readonly string[];
}

export async function onePathPerDevice(directories: readonly string[]): Promise<readonly string[]> {
  const disks = new Map<number, string>();
  for (const directory of directories) disks.set((await stat(directory)).dev, directory);
  return [...disks.values()];
}

/** Kills an instance that consumes the reserve of a disk that the agent and databases need. */
export class DiskSpaceMonitor implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #path: string;
  #lastUsage: (DiskUsageSample & { readonly atMs: number }) | null = null;
  /** The least that each running instance has used since the disk became low on space. */
  #base: ReadonlyMap<string, number> = new Map();
  readonly #loop: Loop;
  #hasFailed = false;

  constructor(deps: Deps, path: string) {
    this.#deps = deps;
    this.#path = path;
    this.#loop = new Loop(deps, () => this.#check(), {
      everyMs: CHECK_INTERVAL_MS_MIN,
      onError: (error) => {
        this.#warnOnce(error);
        this.#loop.pause(IDLE_MS);
      },
    });
  }

  start(): void {
    this.#loop.start();
  }

  /** Triggers a check of free disk space. Call when an instance has started. */
  wake(): void {
    this.#loop.resume();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#loop[Symbol.asyncDispose]();
  }

  #warnOnce(err: unknown): void {
    if (!this.#hasFailed) this.#deps.log.warn({ err }, "failed to measure the disk usage of instances");
    this.#hasFailed = true;
  }

  /** Checks free space and returns the delay until the next check. */
  async #check(): Promise<number> {
    const { log, clock } = this.#deps;
    const running = this.#running;
    if (running.length === 0) return IDLE_MS;
    const disk = await readDiskSpace(this.#path);
    if (!isLowOnSpace(disk)) {
      [this.#lastUsage, this.#base] = [null, new Map()];
      return nextCheckDelayMs(disk);
    }
    const inUse = entriesBeingRestored(this.#deps.registry.state);
    await pruneRetired(this.#deps.storage.local, inUse).catch((error: unknown) => this.#warnOnce(error));
    const before = this.#lastUsage;
    const isStale = before === null || clock.monotonicMs() - before.atMs > USAGE_AGE_MS_MAX;
    if (!isStale && (disk.freeBytes >= reserveOf(disk) || disk.freeBytes >= before.freeBytes))
      return nextCheckDelayMs(disk);
    const startedMs = clock.monotonicMs();
    const taken = (await Promise.all(running.map((one) => this.#measure(one)))).flat();
    const space = await readDiskSpace(this.#path);
    const now = { ...space, usedByInstance: new Map(taken), atMs: clock.monotonicMs() };
    this.#lastUsage = now;
    this.#base = new Map(
      taken.map(([uuid, bytes]) => [uuid, Math.min(bytes, this.#base.get(uuid) ?? bytes)]),
    );
    if (before === null || now.freeBytes >= reserveOf(now)) return nextCheckDelayMs(now);
    const culprit = instanceFillingDisk(this.#base, before, now);
    if (culprit === null)
      return Math.max(nextCheckDelayMs(now), (now.atMs - startedMs) / MEASURE_TIME_FRACTION);
    const reserveMib = Math.round(reserveOf(now) / MIB);
    const reason = `stopped for filling the host's disk, where ${reserveMib} MiB must stay free; free up space, then start the instance`;
    log.error(
      { instance: culprit, free_bytes: now.freeBytes },
      "killing an instance that is filling the disk",
    );
    for (const { uuid, kind } of running)
      if (uuid === culprit) await this.#deps.drivers[kind].killAndKeepStopped(uuid, reason);
    return nextCheckDelayMs(now);
  }

  /** Running instances on local storage. Those on shared storage cannot fill this host's disk. */
  get #running(): readonly Instance[] {
    const { registry, running } = this.#deps;
    const all = running().flatMap((uuid) => registry.state.instances.get(uuid) ?? []);
    return all.filter(({ diskTemplate }) => !DISK_TEMPLATES[diskTemplate].isShared);
  }

  /**
   * Measures an instance's usage. That includes its disks, which take their space only as they fill. Returns no entry on
   * failure, so that other instances are still measured.
   */
  async #measure(instance: Instance): Promise<readonly (readonly [string, number])[]> {
    const { storage, drivers } = this.#deps;
    const { uuid, kind } = instance;
    try {
      return [[uuid, await drivers[kind].diskUsageBytes(uuid, storage.directoryOf(instance))]];
    } catch (error) {
      this.#warnOnce(error);
      return [];
    }
  }
}
