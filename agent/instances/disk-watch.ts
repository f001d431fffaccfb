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
/** How old it may be what is known of each instance while the disk is short of room. Milliseconds. */
const WEIGHED_MS_MAX = 60_000;
/** Weighing reads all names of files. While others fill the disk it gets this part of the time at most. */
const WEIGHING_PART = 0.05;
/** While nothing runs, or the disk does not answer. Milliseconds. */
const IDLE_MS = 10_000;

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly registry: Pick<Registry, "state">;
  readonly drivers: Drivers;
  readonly storage: Pick<Storage, "local" | "folderOf" | "onDisksOf">;
  /** Uuids of those that run. */
  readonly running: () => readonly string[];
}

/** These folders, but one for each disk. */
export async function disksOf(folders: readonly string[]): Promise<readonly string[]> {
  const disks = new Map<number, string>();
  for (const folder of folders) disks.set((await stat(folder)).dev, folder);
  return [...disks.values()];
}

/** Keeps programs from filling a disk that the agent and databases of this host need: the one that takes the last of it is ended. */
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

  /** Something runs that did not. */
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
    if (!this.#hasFailed) this.#deps.log.warn({ err }, "it cannot be seen who takes the room on the disk");
    this.#hasFailed = true;
  }

  /** Resolves with when to look again. */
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
    log.error({ instance: filler, free_bytes: now.freeBytes }, "an instance fills the disk, and is ended");
    for (const { uuid, kind } of running) if (uuid === filler) await this.#deps.drivers[kind].end(uuid, why);
    return nextLookMs(now);
  }

  /** What is in a folder that several hosts share fills no disk of this one. */
  get #running(): readonly Instance[] {
    const { registry, running } = this.#deps;
    const all = running().flatMap((uuid) => registry.state.instances.get(uuid) ?? []);
    return all.filter(({ diskTemplate }) => !DISK_TEMPLATES[diskTemplate].isShared);
  }

  /** Its disks may take what they were given. Nothing of one that cannot be weighed: the others are. */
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
