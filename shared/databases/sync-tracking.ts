import type { SyncProgress } from "#shared/model/engine-status.ts";
import { STABLE_MS } from "./ha/timing.ts";

// Detects failing full syncs from a series of polls. Redis states them only in its log.

/** A failed sync starts again within this time. After a longer pause, its failure is no longer reported. */
const RETRY_MS_MAX = 10_000;
/** Redis counts a buffer's overhead too, so it reaches a limit with fewer bytes of writes. */
const PAYLOAD_SHARE = 0.8;

/** A replica's series of full syncs. Times in this file are monotonic. */
export interface SyncAttempts {
  readonly restarts: number;
  /** Null between attempts. */
  readonly progress: SyncProgress | null;
  readonly activeMs: number;
}

/** Counts a restart when a sync goes backwards, or begins soon after another. */
export function trackAttempts(
  before: SyncAttempts | null,
  progress: SyncProgress | null,
  nowMs: number,
): SyncAttempts | null {
  if (before === null || (before.progress === null && nowMs - before.activeMs > STABLE_MS))
    return progress && { restarts: 0, progress, activeMs: nowMs };
  if (progress === null) return { ...before, progress };
  const last = before.progress;
  const isRestart =
    last === null ||
    (last.phase === progress.phase ? progress.bytes < last.bytes : progress.phase === "receiving");
  return { restarts: before.restarts + Number(isRestart), progress, activeMs: nowMs };
}

export function recentRestarts(attempts: SyncAttempts | null, nowMs: number): number {
  return attempts !== null && nowMs - attempts.activeMs <= RETRY_MS_MAX ? attempts.restarts : 0;
}

/** A primary at one poll. */
export interface PrimarySample {
  readonly atMs: number;
  readonly offset: number;
  /** How many full syncs it has begun. */
  readonly fullSyncs: number;
  /** The offset that each connected replica has acknowledged, which is 0 until it has loaded its sync. */
  readonly acknowledged: readonly number[];
}

export interface ReplicaBuffers extends PrimarySample {
  /** The offset at the poll before the latest full sync began. */
  readonly syncFrom: number;
  /** The limit at which the primary dropped a replica, until the syncs that follow have ended. */
  readonly overflow: { readonly limitBytes: number; readonly activeMs: number } | null;
}

/** If the primary may have dropped a replica between two polls, returns how far the slowest was behind; otherwise 0. */
export function droppedBytes(before: ReplicaBuffers | null, now: PrimarySample): number {
  if (before === null) return 0;
  if (now.fullSyncs === before.fullSyncs && now.acknowledged.length >= before.acknowledged.length) return 0;
  return Math.max(0, ...before.acknowledged.map((offset) => now.offset - (offset || before.syncFrom)));
}

/** @param limitBytes The replicas' output buffer limit. It matters only if there are `droppedBytes`. */
export function trackBuffers(
  before: ReplicaBuffers | null,
  now: PrimarySample,
  limitBytes: number,
): ReplicaBuffers {
  if (before === null) return { ...now, syncFrom: now.offset, overflow: null };
  const next = { ...now, syncFrom: now.fullSyncs === before.fullSyncs ? before.syncFrom : before.offset };
  if (droppedBytes(before, now) >= limitBytes * PAYLOAD_SHARE)
    return { ...next, overflow: { limitBytes, activeMs: now.atMs } };
  const { overflow } = before;
  if (overflow === null) return { ...next, overflow };
  if (now.acknowledged.includes(0)) return { ...next, overflow: { ...overflow, activeMs: now.atMs } };
  // A replica that was dropped while it loads reconnects only afterwards.
  const isBack = now.acknowledged.length >= before.acknowledged.length && before.acknowledged.includes(0);
  return { ...next, overflow: isBack || now.atMs - overflow.activeMs > STABLE_MS ? null : overflow };
}
