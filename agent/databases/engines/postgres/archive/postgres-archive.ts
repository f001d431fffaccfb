// oxlint-disable-next-line no-restricted-imports -- works in private directories
import { chmod, readdir } from "node:fs/promises";
import { basename, dirname, join } from "node:path";

import {
  LogDiscarded,
  type ArchiveDriver,
  type LogMark,
  type LogNeed,
  type LogState,
  type Replay,
  type Spool,
} from "#agent/databases/engines/archive-interface.ts";
import {
  ARCHIVE_DIRECTORIES,
  RECOVERY_REPOSITORY,
  WAL_DISCARDED,
  type ArchiveWork,
} from "#agent/databases/engines/postgres/guard/archive-messages.ts";
import { DATA_DIRECTORY } from "#agent/databases/engines/postgres/guard/messages.ts";
import type { LocalControl } from "#agent/databases/engines/postgres/local-control.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { raceAbort } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { majorOf } from "#shared/databases/engines/postgres/logic.ts";
import { parseSegmentName, SEGMENT_BYTES } from "#shared/databases/engines/postgres/timelines.ts";
import {
  realHistoryFilesOf,
  resumeLsnOf,
  segmentNameIn,
  segmentStartOf,
} from "#shared/databases/engines/postgres/wal-archive.ts";
import { spareBytesOf } from "#shared/instances/disk-space-reserve.ts";
import { ENGINE_CALL_MS } from "#shared/lib/limits.ts";
import type { LogPosition } from "#shared/model/log-archive.ts";

// PostgreSQL's own archiver is off. Every replica has a slot for the archive instead, so whichever is the primary can go on
// where the archive ends, and an archive that fails cannot fill a disk.

const WORK_MS_MAX = 24 * 3_600_000;
const SPACE_CHECK_MS = 500;
const BATCH_SEGMENTS_MAX = 16;
const FILES_MAX = 100_000;
/** The files that are taken from a repository. All batches share the `archive.info` of their backup. */
const TAKEN = { pack: /^archive\/muster\/[\d-]+\/[\w./-]{1,200}$/, backUp: /^(?:archive|backup)\/.{1,900}$/ };
/** How many of a timeline's history files go into a batch. Each contains those before it. */
const HISTORY_FILES_MAX = 2;

const STATE_QUERY = `
  SELECT (SELECT system_identifier::text FROM pg_control_system()) AS "systemId",
    (pg_current_wal_flush_lsn() - '0/0')::float8 AS lsn, pg_walfile_name(pg_current_wal_flush_lsn() + 1) AS segment,
    pg_current_snapshot()::text AS commits, pg_size_bytes(current_setting('wal_keep_size'))::float8 AS "keptBytes"
  WHERE NOT pg_is_in_recovery()`;

interface StateRow extends Pick<LogPosition, "systemId" | "lsn">, Pick<LogState, "commits"> {
  readonly segment: string;
  readonly keptBytes: number;
}

interface Deps {
  readonly clock: Clock;
  readonly control: Pick<
    LocalControl,
    "damage" | "guard" | "inStatusSession" | "openSession" | "walRetention"
  >;
}

type Kind = keyof typeof ARCHIVE_DIRECTORIES;

/** Has the guard run pgBackRest, and takes over or provides its files. */
export class PostgresArchive implements ArchiveDriver {
  readonly resumeLsnOf = resumeLsnOf;
  readonly #deps: Deps;
  readonly #root: WorkloadPath;
  readonly #port: number;
  #tidied: Promise<unknown> | null = null;

  constructor(deps: Deps, { workDir, port }: { readonly workDir: string; readonly port: number }) {
    this.#deps = deps;
    this.#root = new WorkloadPath(workDir);
    this.#port = port;
  }

  async inspect(): Promise<LogState | null> {
    const { state } = await this.#deps.control.guard({ type: "state" });
    await this.#tidy();
    if (state.wal === null || state.isRestarting || state.primary?.hasLapsed !== false) return null;
    if (state.primary.isEnding) return null;
    const [row] =
      (await this.#deps.control.inStatusSession((session) =>
        session.queryPrepared<StateRow>("archive", STATE_QUERY),
      )) ?? [];
    const { history } = state.wal;
    // The guard's reply may be from before the promotion.
    if (row === undefined || parseSegmentName(row.segment)?.timeline !== history.timeline) return null;
    const { systemId, lsn, commits, keptBytes } = row;
    const batchBytes = Math.min(BATCH_SEGMENTS_MAX * SEGMENT_BYTES, segmentStartOf(keptBytes / 4));
    return { end: { systemId, history, lsn }, commits, batchBytes: Math.max(SEGMENT_BYTES, batchBytes) };
  }

  retain(need: LogNeed): void {
    this.#deps.control.walRetention.archive = need;
  }

  async mark(): Promise<LogMark> {
    using session = await this.#deps.control.openSession();
    const atMs = this.#deps.clock.now();
    // A transaction with an ID writes a commit record.
    await session.query("SELECT pg_current_xact_id()", [], ENGINE_CALL_MS);
    const state = await this.#requirePrimary();
    const [{ lsn } = state.end] = await session.query<{ lsn: number }>(
      "SELECT (pg_switch_wal() - '0/0')::float8 AS lsn",
      [],
      ENGINE_CALL_MS,
    );
    // The record that ends a segment may reach into the next one, which is then complete too.
    const end = { ...state.end, lsn: segmentStartOf(lsn - 1) + SEGMENT_BYTES };
    return { ...state, end, atMs, reachedLsn: segmentStartOf(state.end.lsn - 1) };
  }

  async pack(fromLsn: number, { end, batchBytes }: LogMark, signal: AbortSignal): Promise<Spool> {
    const lsn = Math.min(end.lsn, fromLsn + batchBytes);
    const segments = Array.from({ length: (lsn - fromLsn) / SEGMENT_BYTES }, (_, at) =>
      segmentNameIn(end.history, fromLsn + at * SEGMENT_BYTES),
    );
    // A restore takes the history from the manifests. These files let pgBackRest do without muster.
    const isNearFork = fromLsn <= (end.history.ancestors.at(-1)?.endLsn ?? 0);
    const names = [
      ...segments,
      ...(isNearFork ? realHistoryFilesOf(end.history).slice(-HISTORY_FILES_MAX) : []),
    ];
    return this.#spool({ type: "pack", port: this.#port, names }, { ...end, lsn: fromLsn }, signal);
  }

  async backUp(signal: AbortSignal): Promise<Spool> {
    const { end } = await this.#requirePrimary();
    const fromLsn = segmentStartOf(end.lsn);
    return this.#spool(
      { type: "backUp", port: this.#port, history: end.history, fromLsn },
      { ...end, lsn: fromLsn },
      signal,
    );
  }

  async recover({ directory, engineVersion, end, stop }: Replay, signal: AbortSignal): Promise<void> {
    await this.#tidy();
    const [files, repository] = [WorkloadPath.entry(directory), this.#root.below(RECOVERY_REPOSITORY)];
    try {
      await chmod(directory, 0o755);
      for (const entry of await readdir(directory, { recursive: true, withFileTypes: true }))
        await chmod(join(entry.parentPath, entry.name), entry.isDirectory() ? 0o755 : 0o644);
      await repository.remove();
      await files.moveTo(repository);
      await this.#run({ type: "recover", major: majorOf(engineVersion), history: end.history, stop }, signal);
      await files.makePrivate();
      const data = files.below(DATA_DIRECTORY);
      await this.#root.below(ARCHIVE_DIRECTORIES.recover).below(DATA_DIRECTORY).moveTo(data);
      if ((await data.stat())?.isDirectory() !== true) throw new Error("the recovery has left no data");
    } finally {
      await this.#discard("recover");
    }
  }

  async #requirePrimary(): Promise<LogState> {
    const state = await this.inspect();
    if (state === null)
      throw new Error("only the primary can be backed up, and this replica is not the primary");
    return state;
  }

  /** Runs work that fills a repository with WAL `from` a position, and links its files into a directory where the server cannot replace them. */
  async #spool(
    work: Extract<ArchiveWork, { type: keyof typeof TAKEN }>,
    from: LogPosition,
    signal: AbortSignal,
  ): Promise<Spool> {
    const [repository, stage] = [this.#root.below(ARCHIVE_DIRECTORIES[work.type]), this.#stageOf(work.type)];
    try {
      await this.#run(work, signal);
      // A rewind replaces WAL files.
      if ((await this.#requirePrimary()).end.history.timeline !== from.history.timeline)
        throw new Error("the primary has changed meanwhile");
      const [directory, files] = [await stage.makePrivate(), [] as string[]];
      for await (const { path } of repository.files()) {
        const name = path.text.slice(repository.text.length + 1);
        if (!TAKEN[work.type].test(name)) continue;
        if (files.push(name) > FILES_MAX) throw new Error(`the backup has more than ${FILES_MAX} files`);
        await makeDirectory(dirname(join(directory, name)), 0o700);
        await path.linkTo(join(directory, name));
      }
      const starts = files.flatMap((name) => parseSegmentName(basename(name).slice(0, 24))?.lsn ?? []);
      const packed = new Set(starts);
      if (packed.size === 0 || starts.some((_, at) => !packed.has(from.lsn + at * SEGMENT_BYTES)))
        throw new Error("pgBackRest has not packed all WAL");
      const end = { ...from, lsn: from.lsn + starts.length * SEGMENT_BYTES };
      await repository.remove();
      return { directory, files, end, [Symbol.asyncDispose]: () => stage.remove() };
    } catch (error) {
      await this.#discard(work.type);
      throw error;
    }
  }

  async #run(work: ArchiveWork, signal: AbortSignal): Promise<void> {
    const { clock, control } = this.#deps;
    const ended = new AbortController();
    const watchSpace = async (): Promise<never> => {
      while (spareBytesOf(await this.#root.diskSpace()) >= 0) await clock.sleep(SPACE_CHECK_MS, ended.signal);
      throw new Error(`${this.#root.text} has too little free space`);
    };
    try {
      const reply = control.guard({ type: "archive", work }, WORK_MS_MAX);
      const { error, isDamaged } = await raceAbort(Promise.race([reply, watchSpace()]), signal);
      if (isDamaged === true) await control.damage.set("a backup has found invalid pages");
      // A full backup verifies every page.
      else if (error === undefined && work.type === "backUp") await control.damage.set(null);
      if (error !== undefined) throw error === WAL_DISCARDED ? new LogDiscarded(error) : new Error(error);
    } finally {
      ended.abort();
    }
  }

  #stageOf(kind: Kind): WorkloadPath {
    return this.#root.below(kind === "recover" ? RECOVERY_REPOSITORY : `muster-${ARCHIVE_DIRECTORIES[kind]}`);
  }

  async #discard(kind: Kind): Promise<void> {
    await this.#deps.control.guard({ type: "archive", work: { type: "discard", kind } }).catch(() => {});
    await this.#stageOf(kind).remove();
  }

  /** Ends the work that an earlier run of the agent has left. */
  #tidy(): Promise<unknown> {
    const kinds = Object.keys(ARCHIVE_DIRECTORIES) as Kind[];
    return (this.#tidied ??= Promise.allSettled(kinds.map((kind) => this.#discard(kind))));
  }
}
