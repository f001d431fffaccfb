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

/** The options that `look` needs. */
export const NOTED_BY = ["dir", "dbfilename", "appendfsync"];

/**
 * How long after it was told a position is on the disk, by `appendfsync`. Redis puts off a write by up to 3 s while the disk is busy, and sends it
 * there within the next second; without it, Linux does that after 35 s. Milliseconds.
 */
const ON_DISK_MS: Readonly<Record<string, number>> = { always: 0, everysec: 5000, no: 60_000 };
/** How often a position is remembered until it is on the disk. Milliseconds. */
const SAMPLE_EVERY_MS = 900;
const SAMPLES_MAX = 100;

interface Sample {
  readonly position: string;
  readonly bytes: number;
  /** How often Redis had not waited for the disk by then. */
  readonly delays: string;
  readonly monotonicMs: number;
  readonly at: number;
}

/**
 * Knows how far the data of a Redis goes after a restart. Redis itself forgets that with an append-only file. So the position is noted beside the
 * data, each time only once it is on the disk: the data goes at least that far.
 */
export class NotedPosition {
  readonly #clock: Clock;
  readonly #locate: Locate;
  /** Cached, so that a report does not wait for Node's thread pool. */
  #directory: { readonly dir: string; readonly path: WorkloadPath } | null = null;
  /** Undefined: not read yet. */
  #note: PositionNote | null | undefined;
  #samples: readonly Sample[] = [];
  /** The Redis whose append-only file was whole at the last look. */
  #whole: string | null = null;

  constructor(clock: Clock, locate: Locate) {
    this.#locate = locate;
    this.#clock = clock;
  }

  /**
   * To be called often. Answers for a Redis that has restarted, until it has other data.
   *
   * @param sealed whether no client can write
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

  /** It is about to take writes: from now on it goes further than what it has begun with. */
  async begins(options: Options): Promise<void> {
    const folder = await this.#directoryOf(options);
    const note = await this.#known(folder);
    if (note !== null && note.start !== null)
      await this.#write(folder, { ...note, bytes: null, start: null });
  }

  /** Its files are others from now on. */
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
    // One that cannot be read is none: the data may be where this agent has no business.
    this.#note ??= await readPosition(folder).catch(() => null);
    return this.#note;
  }

  async #write(folder: WorkloadPath, note: Omit<PositionNote, "number">): Promise<void> {
    this.#note = { ...note, number: (this.#note?.number ?? 0) + 1 };
    await writePosition(folder, this.#note);
  }

  /** Notes the newest position that is on the disk by now. */
  async #follow(folder: WorkloadPath, info: Info, onDiskMs: number): Promise<void> {
    const run = runOf(info);
    // Redis may write the file anew at any time, and begins it again with the data of a new master.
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

  /** The power of all may fail in the first seconds, too. It never takes the place of what is certain. */
  async #noteEarly(
    folder: WorkloadPath,
    run: string,
    { position, at, bytes }: Sample,
    onDiskMs: number,
  ): Promise<void> {
    const noted = splitPosition(this.#note?.position ?? "");
    // One without replicas counts nothing; it begins another history with the first one.
    const isCertain = noted.offset > 0 || noted.history === splitPosition(position).history;
    if (isCertain || !Number.isFinite(onDiskMs)) return;
    await this.#write(folder, { run, position: "", seen: position, at: at - onDiskMs, bytes, start: null });
  }
}

/** What a Redis has begun with that has just restarted. */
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
    // It may have restarted before, and told then how far it was.
    const before = note.start === null ? endAfter(note.position, UNWRITTEN_BYTES) : note.start.atMost;
    const atMost = more < 0 || before === undefined ? {} : { atMost: endAfter(before, more) };
    const isAll = more === 0 && note.start?.isAll !== false;
    return { ...nothing, position: note.position, at: note.at, bytes, start: { own, isAll, ...atMost } };
  }
  const dump = await dumpFile()
    .then(positionInDump)
    .catch(() => null);
  // One that has gone on since has written it itself.
  const offsets = ["0", dump?.position.split(":")[1]];
  if (dump === null || !offsets.includes(info.get("master_repl_offset"))) return nothing;
  return { ...nothing, ...dump, start: { own, isAll: true } };
}

function endAfter(position: string, bytes: number): string {
  const { history, offset } = splitPosition(position);
  return `${history}:${Math.max(0, offset + bytes)}`;
}

/** Whether it has taken nothing since its start, from clients or from a master. */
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
