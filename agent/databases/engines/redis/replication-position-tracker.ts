import { join } from "node:path";

import type { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Locate } from "#agent/databases/engines/untrusted-paths.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { UNWRITTEN_BYTES } from "#shared/model/replication-positions.ts";
import { isAofComplete } from "./save-to-disk.ts";
import { positionInDump } from "./rdb-header.ts";
import {
  hasNeverConnected,
  primaryOf,
  positionOf,
  hasReached,
  splitPosition,
  type Info,
  type StartupPosition,
} from "./parse-info.ts";
import type { Options } from "./options.ts";
import { readPosition, writePosition, type PositionRecord } from "./replication-position-file.ts";

export const NOTED_BY = ["dir", "dbfilename", "appendfsync"];

/**
 * Time until a reported position is durable, by `appendfsync` value. With `everysec`, Redis delays a write by up to 3 s
 * on a busy disk and syncs within another second. With `no`, Linux flushes after 35 s.
 */
const ON_DISK_MS: Readonly<Record<string, number>> = { always: 0, everysec: 5000, no: 60_000 };
/** Interval between samples of the replication position, which are held until they are durable. */
const SAMPLE_INTERVAL_MS = 900;
const SAMPLES_MAX = 100;

interface Sample {
  readonly position: string;
  readonly bytes: number;
  readonly delayedFsyncs: string;
  readonly monotonicMs: number;
  readonly at: number;
}

/**
 * Tracks the replication position across restarts, which Redis loses when it loads an append-only file. A position is
 * recorded next to the data only once it is durable, so it is a lower bound.
 */
export class PositionTracker {
  readonly #clock: Clock;
  readonly #locate: Locate;
  /** Redis's resolved data directory, cached so that a status report does not wait for Node's thread pool. */
  #directory: { readonly dir: string; readonly path: WorkloadPath } | null = null;
  /** The last recorded replication position. Undefined until the position file has been read. */
  #record: PositionRecord | null | undefined;
  #samples: readonly Sample[] = [];
  /** The `run_id` of the Redis whose append-only file was complete at the last poll. */
  #completeAofRunId: string | null = null;

  constructor(clock: Clock, locate: Locate) {
    this.#locate = locate;
    this.#clock = clock;
  }

  /** Samples the position; call frequently. Returns a restarted Redis's startup position until it gets new data. */
  async observe(info: Info, options: Options, fenced: boolean): Promise<StartupPosition | null> {
    const directory = await this.#directoryOf(options);
    const record = await this.#load(directory);
    const run = runIdOf(info);
    const isUntouched = isFresh(info, fenced);
    const dumpFile = () => this.#locate(join(directory.text, options["dbfilename"] ?? ""));
    if (record?.run !== run && isUntouched)
      await this.#write(directory, await startupRecord(record, info, dumpFile));
    const { start = null, position = "", at = 0 } = this.#record?.run === run ? this.#record : {};
    if (isUntouched && start !== null && start.own === info.get("master_replid"))
      return position === "" ? null : { position, at, isAll: start.isAll, atMost: start.atMost ?? null };
    await this.#recordDurable(directory, info, ON_DISK_MS[options["appendfsync"] ?? ""] ?? Infinity);
    return null;
  }

  /** Invalidates the startup position, because Redis is about to accept writes. */
  async beforeWrites(options: Options): Promise<void> {
    const directory = await this.#directoryOf(options);
    const record = await this.#load(directory);
    if (record !== null && record.start !== null)
      await this.#write(directory, { ...record, bytes: null, start: null });
  }

  /** Clears the cached replication positions when Redis's data files are replaced. */
  reset(): void {
    this.#record = undefined;
    this.#samples = [];
    this.#completeAofRunId = null;
  }

  async #directoryOf({ dir = "" }: Options): Promise<WorkloadPath> {
    if (this.#directory?.dir !== dir) this.#directory = { dir, path: await this.#locate(dir) };
    return this.#directory.path;
  }

  async #load(directory: WorkloadPath): Promise<PositionRecord | null> {
    // Treat an unreadable position file as missing: the agent may have no access to the data directory.
    this.#record ??= await readPosition(directory).catch(() => null);
    return this.#record;
  }

  async #write(directory: WorkloadPath, record: Omit<PositionRecord, "number">): Promise<void> {
    this.#record = { ...record, number: (this.#record?.number ?? 0) + 1 };
    await writePosition(directory, this.#record);
  }

  async #recordDurable(directory: WorkloadPath, info: Info, onDiskMs: number): Promise<void> {
    const run = runIdOf(info);
    // Redis may rewrite the append-only file at any time, and recreates it when syncing from a new primary.
    const isComplete =
      isAofComplete(info) ||
      (this.#completeAofRunId === run && primaryOf(info) === null && isAofEnabled(info));
    this.#completeAofRunId = isComplete ? run : null;
    if (!isComplete) {
      this.#samples = [];
      return;
    }
    const nowMs = this.#clock.monotonicMs();
    const now: Sample = {
      position: positionOf(info),
      bytes: aofBytes(info) + Number(info.get("aof_buffer_length") ?? 0),
      delayedFsyncs: info.get("aof_delayed_fsync") ?? "",
      monotonicMs: nowMs,
      at: this.#clock.now(),
    };
    const last = this.#samples.at(-1);
    const isNew = last === undefined || nowMs - last.monotonicMs >= SAMPLE_INTERVAL_MS;
    if (isNew) this.#samples = [...this.#samples, now].slice(-SAMPLES_MAX);
    const safe = this.#samples.findLastIndex(
      ({ monotonicMs, delayedFsyncs, position }) =>
        nowMs - monotonicMs >= onDiskMs &&
        info.get("aof_pending_bio_fsync") === "0" &&
        delayedFsyncs === now.delayedFsyncs &&
        hasReached(info, position),
    );
    const sample = this.#samples[safe];
    if (sample === undefined)
      return isNew ? this.#recordProvisional(directory, run, now, onDiskMs) : undefined;
    this.#samples = this.#samples.slice(safe + 1);
    const { position, bytes, at } = sample;
    const isKnown = this.#record?.run === run && this.#record.start === null;
    if (isKnown && this.#record?.position === position && this.#record.bytes === bytes) return;
    await this.#write(directory, { run, position, at, bytes, start: null });
  }

  /** Records a provisional position in case all hosts lose power soon. Never overwrites a durable position. */
  async #recordProvisional(
    directory: WorkloadPath,
    run: string,
    { position, at, bytes }: Sample,
    onDiskMs: number,
  ): Promise<void> {
    const recorded = splitPosition(this.#record?.position ?? "");
    // Without replicas the offset stays 0, and the first replica starts a new replication history.
    const isCertain = recorded.offset > 0 || recorded.history === splitPosition(position).history;
    if (isCertain || !Number.isFinite(onDiskMs)) return;
    const record = { run, position: "", seen: position, at: at - onDiskMs, bytes, start: null };
    await this.#write(directory, record);
  }
}

/** Determines the position that a freshly restarted Redis has loaded. */
async function startupRecord(
  record: PositionRecord | null,
  info: Info,
  dumpFile: () => Promise<WorkloadPath>,
): Promise<Omit<PositionRecord, "number">> {
  const own = info.get("master_replid") ?? "";
  const empty = { run: runIdOf(info), position: "", at: 0, bytes: null, start: { own, isAll: false } };
  if (isAofEnabled(info)) {
    const bytes = aofBytes(info);
    if (record === null) return { ...empty, bytes };
    if (record.seen !== undefined && record.bytes !== null) {
      const { history } = splitPosition(record.seen);
      const atMost = advance(record.seen, bytes - record.bytes + UNWRITTEN_BYTES);
      const start = { own, isAll: false, atMost };
      return { ...empty, position: `${history}:0`, at: record.at, bytes, start };
    }
    const addedBytes = record.bytes === null ? -1 : bytes - record.bytes;
    // If the position record is from an earlier Redis restart, build on the upper bound computed then.
    const before = record.start === null ? advance(record.position, UNWRITTEN_BYTES) : record.start.atMost;
    const atMost = addedBytes < 0 || before === undefined ? {} : { atMost: advance(before, addedBytes) };
    const isAll = addedBytes === 0 && record.start?.isAll !== false;
    return { ...empty, position: record.position, at: record.at, bytes, start: { own, isAll, ...atMost } };
  }
  const dump = await dumpFile()
    .then(positionInDump)
    .catch(() => null);
  // If the replication offset is past the RDB dump's, the running Redis wrote the dump instead of loading it.
  const offsets = ["0", dump?.position.split(":")[1]];
  if (dump === null || !offsets.includes(info.get("master_repl_offset"))) return empty;
  return { ...empty, ...dump, start: { own, isAll: true } };
}

function advance(position: string, bytes: number): string {
  const { history, offset } = splitPosition(position);
  return `${history}:${Math.max(0, offset + bytes)}`;
}

/** Whether Redis has received no data from clients or a primary since it started. */
function isFresh(info: Info, fenced: boolean): boolean {
  return primaryOf(info) === null ? fenced : hasNeverConnected(info);
}

function isAofEnabled(info: Info): boolean {
  return info.get("aof_enabled") === "1";
}

function aofBytes(info: Info): number {
  return Number(info.get("aof_current_size") ?? 0);
}

function runIdOf(info: Info): string {
  return info.get("run_id") ?? "";
}
