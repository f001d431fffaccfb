import type { DiskControl } from "#agent/databases/engines/disk-interface.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import {
  hasRoomAgain,
  isSurging,
  mustPauseCompaction,
  mustStop,
  needsFullReplica,
  stageOf,
  type DiskStage,
  type DiskUse,
  type Others,
} from "#shared/databases/disk-pressure.ts";
import type { DiskLimits } from "#shared/databases/desired-state.ts";
import { POLL_MS } from "#shared/databases/ha/timing.ts";
import {
  CHECK_INTERVAL_MS_MIN,
  isLowOnSpace,
  nextCheckDelayMs,
  roomOf,
  type DiskSpace,
} from "#shared/instances/disk-space-reserve.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";

/** The files are measured again once the free space has changed by this fraction of the room, or after `AGE_MS_MAX`. */
const STEP_FRACTION = 1 / 64;
const AGE_MS_MAX = 10_000;
/** The most of its time that a replica's guard spends on measuring. */
const MEASURE_TIME_FRACTION = 0.25;
const RECLAIM_EVERY_MS = 5000;
/** How long bulk writes are ended after a surge. One look may fall between two statements. */
const SURGE_MS = 1000;

/** The replica's part in its set. `follower`: another replica is the primary. */
export type Standing =
  | { readonly type: "primary"; readonly others: Others }
  | { readonly type: "follower"; readonly askOthers: () => Promise<Others> }
  | { readonly type: "vacant" };

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly control: DiskControl & Required<Pick<DiskControl, "usedBytes">>;
  readonly space: () => Promise<DiskSpace>;
  /** The size of a snapshot. Null if that is unknown, or if the engine makes none. */
  readonly compactedBytes: () => number | null;
  readonly standing: () => Standing;
  readonly process: { readonly isSuspended: boolean; suspend(): Promise<void>; resume(): void };
  readonly onLimitChange: () => void;
}

interface Sample {
  readonly atMs: number;
  readonly freeBytes: number;
  readonly usedBytes: number;
  /** The least that the replica has used since its disk became low on space. */
  readonly baseBytes: number;
}

/** Keeps one replica within its share of a disk that is low on space. See shared/databases/disk-pressure.ts. */
export class DiskGuard implements Disposable {
  limits: DiskLimits = {};
  readonly #deps: Deps;
  readonly #loop: Loop;
  #stage: DiskStage | null = null;
  /** Null unless the disk is low on space. */
  #freeBytes: number | null = null;
  #sample: Sample | null = null;
  #freeBytesAfterStop = 0;
  #measureAtMs = 0;
  #surgeEndsMs = -Infinity;
  #reclaimed = { atMs: -Infinity, usedBytes: 0 };

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#loop = new Loop(deps, (stopped) => this.#check(stopped), {
      everyMs: CHECK_INTERVAL_MS_MIN,
      onError: (err) => {
        deps.log.debug({ err }, "failed to check a database's disk space");
        this.#loop.pause(POLL_MS);
      },
    });
  }

  start(): void {
    this.#loop.start();
  }

  /** Does not wait for a disk or a database that hangs. */
  [Symbol.dispose](): void {
    this.#loop[Symbol.dispose]();
  }

  get report(): Pick<EngineReport, "lowDiskBytes" | "isDiskFull" | "onlyDeletes" | "refuses"> {
    return {
      ...(this.#freeBytes !== null && { lowDiskBytes: this.#freeBytes }),
      ...(this.limits.diskLimit !== undefined && {
        onlyDeletes: true,
        refuses: "the disks of its replicas are nearly full",
      }),
      ...(this.#stage !== null && { isDiskFull: true, refuses: "its disk is nearly full" }),
    };
  }

  async #check(stopped: AbortSignal): Promise<number> {
    const { space, standing, process, control, clock } = this.#deps;
    const disk = await space();
    const use = await this.#measure(disk);
    if (stopped.aborted) return POLL_MS;
    this.#stage = use && stageOf(use, this.#stage);
    const now = standing();
    this.#setLimits(disk, now);
    await this.#stopOrResume(disk, now);
    if (process.isSuspended) return POLL_MS;
    if (use !== null) this.#reclaimIfDue(use);
    const isSurge = clock.monotonicMs() < this.#surgeEndsMs;
    if (isSurge || (this.limits.diskLimit !== undefined && now.type === "primary"))
      await control.endBulkWrites?.();
    return Math.min(POLL_MS, nextCheckDelayMs(disk));
  }

  #setLimits(disk: DiskSpace, now: Standing): void {
    const { log, compactedBytes, onLimitChange } = this.#deps;
    const [before, bytes] = [this.limits, compactedBytes()];
    const stage =
      this.#stage ?? (now.type === "primary" && needsFullReplica(now.others) ? "full" : undefined);
    const wasPaused = before.pausesCompaction === true;
    const isPaused = bytes === null ? wasPaused : mustPauseCompaction(disk, bytes, wasPaused);
    if (stage === before.diskLimit && isPaused === wasPaused) return;
    this.limits = { ...(stage && { diskLimit: stage }), ...(isPaused && { pausesCompaction: true }) };
    const facts = { stage, pauses_compaction: isPaused, free_bytes: disk.freeBytes };
    if (stage === undefined && !isPaused) log.info(facts, "a database has disk space again");
    else log.warn(facts, "limiting a database for lack of disk space");
    onLimitChange();
  }

  async #stopOrResume(disk: DiskSpace, now: Standing): Promise<void> {
    const { process, space, log } = this.#deps;
    const isOverrun = this.#stage === "overrun";
    // An election may need the replica's data.
    if (now.type !== "follower" || (!isOverrun && hasRoomAgain(disk, this.#freeBytesAfterStop)))
      process.resume();
    else if (isOverrun && !process.isSuspended && mustStop(disk, await now.askOthers())) {
      log.error({ free_bytes: disk.freeBytes }, "stopping a replica that is filling the disk");
      await process.suspend();
      this.#freeBytesAfterStop = (await space()).freeBytes;
    }
  }

  /** Returns null unless the disk is low on space. A replica that does not respond is taken to have kept its size. */
  async #measure(disk: DiskSpace): Promise<DiskUse | null> {
    const { clock, control } = this.#deps;
    this.#freeBytes = isLowOnSpace(disk) ? disk.freeBytes : null;
    if (this.#freeBytes === null) {
      [this.#sample, this.#surgeEndsMs] = [null, -Infinity];
      return null;
    }
    const [before, atMs] = [this.#sample, clock.monotonicMs()];
    const isOutdated =
      before === null ||
      atMs - before.atMs > AGE_MS_MAX ||
      Math.abs(disk.freeBytes - before.freeBytes) > roomOf(disk) * STEP_FRACTION;
    const useOf = (one: Sample): DiskUse => ({ ...disk, grownBytes: one.usedBytes - one.baseBytes });
    if (!isOutdated || atMs < this.#measureAtMs) return before && useOf(before);
    const usedBytes = await control.usedBytes().catch(() => null);
    const tookMs = clock.monotonicMs() - atMs;
    this.#measureAtMs =
      atMs + (usedBytes === null ? POLL_MS : Math.min(tookMs / MEASURE_TIME_FRACTION, AGE_MS_MAX));
    if (usedBytes === null) return before && useOf(before);
    const baseBytes = Math.min(usedBytes, before?.baseBytes ?? Infinity);
    const use = useOf((this.#sample = { atMs, freeBytes: disk.freeBytes, usedBytes, baseBytes }));
    const bytesPerMs = before === null ? 0 : (usedBytes - before.usedBytes) / Math.max(1, atMs - before.atMs);
    if (isSurging(use, bytesPerMs)) this.#surgeEndsMs = atMs + tookMs + SURGE_MS;
    return use;
  }

  /** A full database reclaims what its clients delete. Before that, it does so each time that it has grown notably. */
  #reclaimIfDue(use: DiskUse): void {
    const { clock, control, log } = this.#deps;
    const [atMs, roomBytes, usedBytes] = [clock.monotonicMs(), roomOf(use), this.#sample?.usedBytes ?? 0];
    const last = this.#reclaimed;
    last.usedBytes = Math.min(last.usedBytes, usedBytes);
    const hasGrown = Math.min(use.grownBytes, usedBytes - last.usedBytes) > roomBytes / 4;
    if (atMs - last.atMs < RECLAIM_EVERY_MS || (!hasGrown && this.#stage === null)) return;
    this.#reclaimed = { atMs: Infinity, usedBytes };
    void control
      .reclaim(roomBytes / 2)
      .catch((err: unknown) => log.debug({ err }, "failed to reclaim a database's disk space"))
      .finally(() => (this.#reclaimed.atMs = clock.monotonicMs()));
  }
}
