import {
  droppedBytes,
  recentRestarts,
  trackAttempts,
  trackBuffers,
  type PrimarySample,
  type ReplicaBuffers,
  type SyncAttempts,
} from "#shared/databases/sync-tracking.ts";
import type { EngineReport, SyncProgress } from "#shared/model/engine-status.ts";
import { isLoading, numberedFields, numberOf, primaryOf, type Info } from "./parse-info.ts";
import { BUFFER_LIMIT } from "./sized-defaults.ts";
import type { RedisCommands } from "./typed-command-wrappers.ts";

type SyncReport = Pick<EngineReport, "sync" | "syncRestarts" | "overflowedLimitBytes">;

/** Reports the progress and the failures of one Redis's full syncs, as a replica and as a primary. */
export class SyncMonitor {
  /** The process and replication source that the other fields are about. */
  #subject = "";
  #attempts: SyncAttempts | null = null;
  #buffers: ReplicaBuffers | null = null;

  /** Runs with each status report. */
  async observe(redis: RedisCommands, info: Info, nowMs: number): Promise<SyncReport> {
    const subject = `${redis.runId} ${primaryOf(info)}`;
    if (subject !== this.#subject) [this.#subject, this.#attempts, this.#buffers] = [subject, null, null];
    const sync = progressOf(info);
    this.#attempts = trackAttempts(this.#attempts, isSyncing(info) ? sync : null, nowMs);
    const syncRestarts = recentRestarts(this.#attempts, nowMs);
    const sample = sampleOf(info, nowMs);
    const limitBytes = droppedBytes(this.#buffers, sample) > 0 ? await bufferLimitOf(redis) : Infinity;
    const { overflow } = (this.#buffers = trackBuffers(this.#buffers, sample, limitBytes));
    return {
      ...(sync !== null && { sync }),
      ...(syncRestarts > 0 && { syncRestarts }),
      ...(overflow !== null && { overflowedLimitBytes: overflow.limitBytes }),
    };
  }
}

function isSyncing(info: Info): boolean {
  return info.get("master_sync_in_progress") === "1";
}

function progressOf(info: Info): SyncProgress | null {
  const progress = (phase: SyncProgress["phase"], done: string, total: string): SyncProgress => ({
    phase,
    bytes: numberOf(info, done),
    totalBytes: numberOf(info, total) > 1 ? numberOf(info, total) : null,
  });
  if (isLoading(info) || info.get("async_loading") === "1")
    return progress("loading", "loading_loaded_bytes", "loading_total_bytes");
  return isSyncing(info) ? progress("receiving", "master_sync_read_bytes", "master_sync_total_bytes") : null;
}

function sampleOf(info: Info, atMs: number): PrimarySample {
  return {
    atMs,
    offset: numberOf(info, "master_repl_offset"),
    fullSyncs: numberOf(info, "sync_full"),
    acknowledged: numberedFields(info, "slave").map((line) => Number(/\boffset=(\d+)/.exec(line)?.[1] ?? 0)),
  };
}

/** Returns the lower of the replicas' hard and soft limits. Zero turns either off. */
async function bufferLimitOf(redis: RedisCommands): Promise<number> {
  const { [BUFFER_LIMIT]: text = "" } = await redis.options([BUFFER_LIMIT]);
  const [, hard, soft] = /(?:slave|replica) (\d+) (\d+)/.exec(text) ?? [];
  return Math.min(Number(hard) || Infinity, Number(soft) || Infinity);
}
