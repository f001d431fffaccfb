import { join } from "node:path";

import type { WorkloadPath } from "#agent/files/workload-path.ts";
import type { Locate } from "#agent/databases/engines/locate.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { UNWRITTEN_BYTES } from "#shared/model/positions.ts";
import { isAppending } from "./dump.ts";
import { positionInDump } from "./dump-head.ts";
import {
  isUnconnected,
  masterOf,
  positionOf,
  reaches,
  splitPosition,
  type Info,
  type Start,
} from "./info.ts";
import type { Options } from "./options.ts";
import { readPosition, writePosition, type PositionNote } from "./position-file.ts";

/** The Redis options that `PositionTracker` needs. */
export const NOTED_BY = ["dir", "dbfilename", "appendfsync"];

/**
 * Time until a reported position is durable, by `appendfsync` value. With `everysec`, Redis delays a write by up to 3 s
 * on a busy disk and syncs within another second. With `no`, Linux flushes after 35 s.
 */
const ON_DISK_MS: Readonly<Record<string, number>> = { always: 0, everysec: 5000, no: 60_000 };
/** Interval between samples of the replication position, which are held until they are durable. */
const SAMPLE_EVERY_MS = 900;
const SAMPLES_MAX = 100;

interface Sample {
  readonly position: string;
  readonly bytes: number;
  /** Redis's `aof_delayed_fsync` counter when the sample was taken. */
  readonly delays: string;
  readonly monotonicMs: number;
  readonly at: number;
}

/**
 * Tracks the replication position across restarts, which Redis loses when it loads an append-only file. A position is
 * recorded next to the data only once it is durable, so it is a lower bound.
 */
export class NotedPosition {
  readonly #clock: Clock;
  readonly #locate: Locate;
  /** Cached, so that a report does not wait for Node's thread pool. */
  #directory: { readonly dir: string; readonly path: WorkloadPath } | null = null;
  /** Undefined until the position file has been read. */
  #note: PositionNote | null | undefined;
  #samples: readonly Sample[] = [];
  /** The `run_id` of the Redis whose append-only file was complete at the last poll. */
  #whole: string | null = null;

  constructor(clock: Clock, locate: Locate) {
    this.#locate = locate;
    this.#clock = clock;
  }

  /**
   * Samples the position; call frequently. Returns a restarted Redis's startup position until it receives new data.
   *
   * @param fenced Whether all client writes are blocked.
   */
  async look(info: Info, options: Options, sealed: boolean): Promise<Start | null> {
    const folder = await this.#directoryOf(options);
    const note = await this.#known(folder);
    const run = runOf(info);
    const isUntouched = isFresh(info, sealed);
    if (note?.run !== run && isUntouched)
      await this.#write(
        folder,
        await startOf(note, info, () => this.#locate(join(folder.text, options["dbfilename"] ?? ""))),
      );
    const { start = null, position = "", at = 0 } = this.#note?.run === run ? this.#note : {};
    if (isUntouched && start !== null && start.own === info.get("master_replid"))
      return position === "" ? null : { position, at, isAll: start.isAll, atMost: start.atMost ?? null };
    await this.#follow(folder, info, ON_DISK_MS[options["appendfsync"] ?? ""] ?? Infinity);
    return null;
  }

  /** Invalidates the startup position, because Redis is about to accept writes. */
  async begins(options: Options): Promise<void> {
    const folder = await this.#directoryOf(options);
    const note = await this.#known(folder);
    if (note !== null && note.start !== null)
      await this.#write(folder, { ...note, bytes: null, start: null });
  }

  /** Clears the cached state when the data files are replaced. */
  forget(): void {
    this.#note = undefined;
    this.#samples = [];
    this.#whole = null;
  }

  async #directoryOf({ dir = "" }: Options): Promise<WorkloadPath> {
    if (this.#directory?.dir !== dir) this.#directory = { dir, path: await this.#locate(dir) };
    return this.#directory.path;
  }

  async #known(folder: WorkloadPath): Promise<PositionNote | null> {
    // Treat an unreadable position file as missing: the agent may have no access to the data directory.
    this.#note ??= await readPosition(folder).catch(() => null);
    return this.#note;
  }

  async #write(folder: WorkloadPath, note: Omit<PositionNote, "number">): Promise<void> {
    this.#note = { ...note, number: (this.#note?.number ?? 0) + 1 };
    await writePosition(folder, this.#note);
  }

  /** Records the newest sampled position that is durable by now. */
  async #follow(folder: WorkloadPath, info: Info, onDiskMs: number): Promise<void> {
    const run = runOf(info);
    // Redis may rewrite the append-only file at any time, and recreates it when syncing from a new primary.
    const isWhole = isAppending(info) || (this.#whole === run && masterOf(info) === null && isOn(info));
    this.#whole = isWhole ? run : null;
    if (!isWhole) {
      this.#samples = [];
      return;
    }
    const nowMs = this.#clock.monotonicMs();
    const now: Sample = {
      position: positionOf(info),
      bytes: bytesOf(info) + Number(info.get("aof_buffer_length") ?? 0),
      delays: info.get("aof_delayed_fsync") ?? "",
      monotonicMs: nowMs,
      at: this.#clock.now(),
    };
    const last = this.#samples.at(-1);
    const isNew = last === undefined || nowMs - last.monotonicMs >= SAMPLE_EVERY_MS;
    if (isNew) this.#samples = [...this.#samples, now].slice(-SAMPLES_MAX);
    const safe = this.#samples.findLastIndex(
      ({ monotonicMs, delays, position }) =>
        nowMs - monotonicMs >= onDiskMs &&
        info.get("aof_pending_bio_fsync") === "0" &&
        delays === now.delays &&
        reaches(info, position),
    );
    const sample = this.#samples[safe];
    if (sample === undefined) return isNew ? this.#noteEarly(folder, run, now, onDiskMs) : undefined;
    this.#samples = this.#samples.slice(safe + 1);
    const { position, bytes, at } = sample;
    const isKnown = this.#note?.run === run && this.#note.start === null;
    if (isKnown && this.#note?.position === position && this.#note.bytes === bytes) return;
    await this.#write(folder, { run, position, at, bytes, start: null });
  }

  /**
   * Records a provisional position in case all hosts lose power in the first seconds. Never overwrites a durable
   * position.
   */
  async #noteEarly(
    folder: WorkloadPath,
    run: string,
    { position, at, bytes }: Sample,
    onDiskMs: number,
  ): Promise<void> {
    const noted = splitPosition(this.#note?.position ?? "");
    // Without replicas the offset stays 0, and the first replica starts a new replication history.
    const isCertain = noted.offset > 0 || noted.history === splitPosition(position).history;
    if (isCertain || !Number.isFinite(onDiskMs)) return;
    await this.#write(folder, { run, position: "", seen: position, at: at - onDiskMs, bytes, start: null });
  }
}

/** Determines the position that a freshly restarted Redis has loaded. */
async function startOf(
  note: PositionNote | null,
  info: Info,
  dumpFile: () => Promise<WorkloadPath>,
): Promise<Omit<PositionNote, "number">> {
  const own = info.get("master_replid") ?? "";
  const nothing = { run: runOf(info), position: "", at: 0, bytes: null, start: { own, isAll: false } };
  if (isOn(info)) {
    const bytes = bytesOf(info);
    if (note === null) return { ...nothing, bytes };
    if (note.seen !== undefined && note.bytes !== null) {
      const { history } = splitPosition(note.seen);
      const atMost = endAfter(note.seen, bytes - note.bytes + UNWRITTEN_BYTES);
      return {
        ...nothing,
        position: `${history}:0`,
        at: note.at,
        bytes,
        start: { own, isAll: false, atMost },
      };
    }
    const more = note.bytes === null ? -1 : bytes - note.bytes;
    // If the record is from an earlier restart, build on the upper bound computed then.
    const before = note.start === null ? endAfter(note.position, UNWRITTEN_BYTES) : note.start.atMost;
    const atMost = more < 0 || before === undefined ? {} : { atMost: endAfter(before, more) };
    const isAll = more === 0 && note.start?.isAll !== false;
    return { ...nothing, position: note.position, at: note.at, bytes, start: { own, isAll, ...atMost } };
  }
  const dump = await dumpFile()
    .then(positionInDump)
    .catch(() => null);
  // If the offset has advanced since, the running process wrote the dump instead of loading it.
  const offsets = ["0", dump?.position.split(":")[1]];
  if (dump === null || !offsets.includes(info.get("master_repl_offset"))) return nothing;
  return { ...nothing, ...dump, start: { own, isAll: true } };
}

function endAfter(position: string, bytes: number): string {
  const { history, offset } = splitPosition(position);
  return `${history}:${Math.max(0, offset + bytes)}`;
}

/** Whether Redis has received no data from clients or a primary since it started. */
function isFresh(info: Info, sealed: boolean): boolean {
  return masterOf(info) === null ? sealed : isUnconnected(info);
}

function isOn(info: Info): boolean {
  return info.get("aof_enabled") === "1";
}

function bytesOf(info: Info): number {
  return Number(info.get("aof_current_size") ?? 0);
}

function runOf(info: Info): string {
  return info.get("run_id") ?? "";
}
