import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";

import type { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Locate } from "#agent/databases/engines/untrusted-paths.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { POLL_MS } from "#shared/databases/ha/timing.ts";
import { splitPosition } from "#shared/model/replication-positions.ts";
import { isAofComplete } from "./save-to-disk.ts";
import { positionInDump } from "./rdb-header.ts";
import {
  hasNeverConnected,
  isLoading,
  primaryOf,
  positionOf,
  type Info,
  type StartupPosition,
} from "./parse-info.ts";
import type { Options } from "./options.ts";
import { epochAt, forkPointOf, type Epochs } from "./replication-epochs.ts";
import { readPositions, SLOTS, writePosition, type PositionRecord } from "./replication-position-file.ts";
import { SELECT_BYTES, UNWRITTEN_BYTES } from "#shared/databases/engines/redis/replication-stream.ts";
import type { ReportOf } from "#shared/model/engine-status.ts";

export const TRACKED_OPTIONS = [
  "dir",
  "dbfilename",
  "appendonly",
  "appendfsync",
  "appenddirname",
  "appendfilename",
];

/** Redis at one moment. */
export interface Sample {
  readonly info: Info;
  readonly options: Options;
  readonly fenced: boolean;
  readonly epochs: Epochs;
  /** Whether an append-only file was started that the config file does not enable yet. */
  readonly hasUnsavedAof: boolean;
}

export interface Tracked extends Pick<
  ReportOf<"redis">,
  "epoch" | "stored" | "forkedAt" | "lacksAof" | "isEmptied"
> {
  /** What a restarted Redis has loaded, until it gets new data. */
  readonly start: StartupPosition | null;
}

type Checkpoint = Omit<PositionRecord, "number">;

/**
 * Keeps term and offset across restarts: Redis forgets its position when it loads an append-only file (AOF). A
 * checkpoint next to the data pairs a position with the AOF's size at that moment. After a crash, the size that Redis
 * loaded shows where the data ends relative to it.
 */
export class PositionTracker {
  readonly #clock: Clock;
  readonly #locate: Locate;
  /** Redis's resolved data directory, cached so that a status report does not wait for Node's thread pool. */
  #directory: { readonly dir: string; readonly path: WorkloadPath } | null = null;
  /** The latest checkpoints, oldest first. Undefined until the position file has been read. */
  #records: readonly PositionRecord[] | undefined;
  #writtenMs = -Infinity;
  #isSaved = true;
  /** The `run_id` of the Redis whose AOF had all data at the last sample. */
  #completeAofRun: string | null = null;
  /** The same, but kept through a replica's routine rewrites, during which the old file stays valid. */
  #durableRun: string | null = null;

  constructor(clock: Clock, locate: Locate) {
    this.#locate = locate;
    this.#clock = clock;
  }

  /** Takes a checkpoint if one is due. Call frequently, and with `fenced` false before Redis accepts writes. */
  async observe(sample: Sample): Promise<Tracked> {
    const { info, options } = sample;
    const run = info.get("run_id") ?? "";
    if (isAofComplete(info)) this.#durableRun = run;
    if (info.get("aof_enabled") !== "1" || info.get("master_sync_in_progress") === "1")
      this.#durableRun = null;
    if (isLoading(info)) return { start: null };
    if (isEmptied(sample)) return { start: null, isEmptied: true };
    const lacksAof = syncsEachWrite(options) && options["appendonly"] === "yes" && this.#durableRun !== run;
    return { ...(await this.#position(sample)), ...(lacksAof && { lacksAof }) };
  }

  async #position(sample: Sample): Promise<Tracked> {
    const { info, fenced } = sample;
    const isUntouched = primaryOf(info) === null ? fenced : hasNeverConnected(info);
    const live = epochOf(sample, positionOf(info));
    // The agent may have no access to the data directory. Redis's own position is then all there is.
    const record = await this.#checkpoint(sample, isUntouched && live === undefined).catch(() => undefined);
    const {
      start = null,
      position = "",
      at = 0,
      epoch,
    } = record?.run === info.get("run_id") ? (record ?? {}) : {};
    const stored = this.#stored(info);
    if (start !== null && position !== "")
      return {
        start: { position, at, isAll: start.isAll, atMost: start.atMost ?? null },
        ...(epoch && { epoch }),
        ...stored,
      };
    const known = live ?? (info.get("master_repl_offset") === "0" ? unknownEpoch(sample) : undefined);
    const forkedAt = primaryOf(info) === null ? forkPointOf(info) : null;
    return { start: null, ...(known && { epoch: known }), ...(forkedAt !== null && { forkedAt }), ...stored };
  }

  /** Clears the cached checkpoints when Redis's data files are replaced. */
  reset(): void {
    this.#records = undefined;
  }

  async #checkpoint(sample: Sample, isUntouched: boolean): Promise<Checkpoint | undefined> {
    const { info, options } = sample;
    const { dir = "" } = options;
    if (this.#directory?.dir !== dir) this.#directory = { dir, path: await this.#locate(dir) };
    const directory = this.#directory.path;
    const last = (this.#records ??= await readPositions(directory).catch(() => [])).at(-1);
    const run = info.get("run_id") ?? "";
    const write = async (checkpoint: Checkpoint): Promise<Checkpoint> => {
      const record = { ...checkpoint, number: (last?.number ?? 0) + 1 };
      this.#records = [...(this.#records ?? []), record].slice(-SLOTS);
      this.#writtenMs = this.#clock.monotonicMs();
      this.#isSaved = await writePosition(directory, record).then(
        () => true,
        () => false,
      );
      return record;
    };
    if (isUntouched && last?.run !== run) return write(await this.#startupRecord(sample, directory, last));
    if (isUntouched && last?.start?.own === info.get("master_replid")) return last;
    // After a full sync, the file on disk is stale until Redis has rewritten it.
    const staysComplete =
      this.#completeAofRun === run && primaryOf(info) === null && info.get("aof_enabled") === "1";
    this.#completeAofRun = isAofComplete(info) || staysComplete ? run : null;
    if (this.#completeAofRun === null) {
      if (last?.start?.own) await write({ ...last, start: { ...last.start, own: "" } });
      return undefined;
    }
    const position = positionOf(info);
    const epoch = epochOf(sample, position);
    const bytes = aofBytes(info) + Number(info.get("aof_buffer_length") ?? 0);
    const isSameStream =
      last?.run === run &&
      last.start === null &&
      isDeepStrictEqual(last.epoch, epoch) &&
      sameHistory(last.position, position);
    const isRecent = this.#clock.monotonicMs() - this.#writtenMs < POLL_MS / 2;
    if (isSameStream && (isRecent || (this.#isSaved && last.bytes === bytes && last.position === position)))
      return last;
    const file = await aofIdentity(directory, options);
    return write({ run, position, at: this.#clock.now(), bytes, file, start: null, ...(epoch && { epoch }) });
  }

  /** Determines the position that a restarted Redis has loaded. */
  async #startupRecord(
    sample: Sample,
    directory: WorkloadPath,
    last: Checkpoint | undefined,
  ): Promise<Checkpoint> {
    const { info, options } = sample;
    const own = info.get("master_replid") ?? "";
    const unknown = {
      run: info.get("run_id") ?? "",
      position: "",
      at: 0,
      bytes: null,
      start: { own, isAll: false },
    };
    if (info.get("aof_enabled") !== "1") {
      const dump = await this.#locate(join(directory.text, options["dbfilename"] ?? ""))
        .then(positionInDump)
        .catch(() => null);
      // If the replication offset is past the RDB dump's, the running Redis wrote the dump instead of loading it.
      if (dump === null || !["0", dump.position.split(":")[1]].includes(info.get("master_repl_offset")))
        return unknown;
      const epoch = epochOf({ ...sample, options: {} }, dump.position) ?? unknownEpoch(sample);
      const isAll = !sample.hasUnsavedAof && !syncsEachWrite(options);
      return { ...unknown, ...dump, start: { own, isAll }, ...(epoch && { epoch }) };
    }
    const [bytes, file] = [aofBytes(info), await aofIdentity(directory, options)];
    if (last === undefined || (last.seen ?? last.position) === "") return { ...unknown, bytes, file };
    // A rewritten file has all data up to the checkpoint, but its size says nothing about the rest.
    const isSameFile =
      last.bytes !== null &&
      ((last.file === file && file !== "") ||
        bytes === last.bytes ||
        (last.file === undefined && (bytes >= last.bytes || last.seen !== undefined)));
    const added = isSameFile ? bytes - (last.bytes ?? 0) : 0;
    // If the file has lost its tail, only an earlier checkpoint is a lower bound.
    const earlier = this.#records?.findLast(
      (one) =>
        one.run === last.run &&
        one.file === file &&
        sameHistory(one.position, last.position) &&
        (one.bytes ?? Infinity) <= bytes,
    );
    const bound = added < 0 ? earlier : last;
    const position = bound?.position || advance(last.seen ?? last.position, -Infinity);
    const before =
      last.start === null ? advance(last.seen ?? last.position, UNWRITTEN_BYTES) : last.start.atMost;
    const isAll = isSameFile && added === 0 && last.seen === undefined && last.start?.isAll !== false;
    const start = {
      own,
      isAll,
      ...(isSameFile && before !== undefined && { atMost: advance(before, added) }),
    };
    const epoch =
      added < 0
        ? epochOf({ ...sample, options: {} }, advance(last.position, added))
        : (followedEpoch(sample, last, added) ?? last.epoch);
    return { ...unknown, position, at: (bound ?? last).at, bytes, file, start, ...(epoch && { epoch }) };
  }

  /** How much the AOF has grown since the oldest checkpoint in the same file and stream. */
  #stored(info: Info): Pick<Tracked, "stored"> {
    const last = this.#records?.at(-1);
    if (last?.file === undefined || last.run !== info.get("run_id")) return {};
    const first = this.#records?.find(
      ({ file, position }) => file === last.file && sameHistory(position, last.position),
    );
    const bytes = (last.bytes ?? 0) - (first?.bytes ?? Infinity);
    return first !== undefined && bytes > 0
      ? { stored: { after: splitPosition(first.position).offset, bytes } }
      : {};
  }
}

/** Redis closes its AOF before it loads a full sync, and reopens it only after a success. It keeps its old position. */
function isEmptied({ info, options }: Sample): boolean {
  const isClosed = options["appendonly"] === "yes" && info.get("aof_enabled") === "0";
  return isClosed && info.get("master_link_status") === "down" && info.get("async_loading") !== "1";
}

function epochOf({ epochs, options }: Sample, position: string): ReportOf<"redis">["epoch"] {
  const epoch = epochAt(epochs, position);
  const isSource = epoch?.isOwn === true && syncsEachWrite(options);
  return epoch && { term: epoch.term, isExact: epoch.isExact, ...(isSource && { isSource }) };
}

/**
 * Returns the term of a new primary, if the AOF grew past that term's start before the next checkpoint. A file size is
 * no proof, so this is not used where writes are confirmed.
 */
function followedEpoch(
  { epochs: { next }, options }: Sample,
  { position }: Checkpoint,
  added: number,
): ReportOf<"redis">["epoch"] {
  if (next === undefined || syncsEachWrite(options) || !sameHistory(position, next.from)) return undefined;
  const missing = splitPosition(next.from).offset - splitPosition(position).offset;
  return missing >= 0 && added - SELECT_BYTES > missing ? { term: next.term, isExact: false } : undefined;
}

/** Distinguishes a lost term from data for which none was ever recorded. */
function unknownEpoch({ epochs }: Sample): ReportOf<"redis">["epoch"] {
  return epochs.next && { term: 0, isExact: false };
}

export function syncsEachWrite(options: Options): boolean {
  return options["appendfsync"] === "always";
}

/** Changes with each rewrite of the AOF: the number of its base file or, before Redis 7.0, its creation time. */
async function aofIdentity(
  directory: WorkloadPath,
  { appenddirname, appendfilename = "" }: Options,
): Promise<string> {
  try {
    if (appenddirname === undefined)
      return String((await directory.below(appendfilename).stat())?.birthtimeMs);
    const names = await directory.below(appenddirname).list();
    return String(Math.max(...names.map((name) => Number(/\.(\d+)\.base\.\w+$/.exec(name)?.[1] ?? 0))));
  } catch {
    return ""; // The directory may be a symlink to another disk, which the agent does not follow.
  }
}

function sameHistory(one: string, other: string): boolean {
  return splitPosition(one).history === splitPosition(other).history;
}

function advance(position: string, bytes: number): string {
  const { history, offset } = splitPosition(position);
  return `${history}:${Math.max(0, offset + bytes)}`;
}

function aofBytes(info: Info): number {
  return Number(info.get("aof_current_size") ?? 0);
}
