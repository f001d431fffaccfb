import { AppError } from "#shared/errors/app-error.ts";
import { chooseBackup } from "#shared/lib/backup-choice.ts";
import { epochMs, formatTimeSpan, isoSeconds } from "#shared/lib/time.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { LogBatch, LogTarget } from "#shared/model/log-archive.ts";
import { ownerOfBackup } from "#shared/registry/queries/backup-ids.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// Which moments a continuous archive can restore, and from what. See shared/model/log-archive.ts.

type State = Pick<RegistryState, "cluster" | "members">;
type Listed = Pick<DatabaseBackup, "id" | "at" | "host" | "node" | "span" | "authenticated" | "problem">;

/** A time in epoch milliseconds, or the last one that can be restored. */
export type Moment = number | "latest";

interface TimeSpan {
  readonly fromMs: number;
  readonly untilMs: number;
}

const SPANS_IN_MESSAGE_MAX = 5;

/** Returns the spans of time that one database's backups can restore, oldest first. There is a gap between any two. */
export function restorableSpans(state: State, backups: readonly Listed[]): TimeSpan[] {
  const spans: TimeSpan[] = [];
  for (const backup of backups.toSorted((a, b) => a.at - b.at)) {
    const { at, span, problem } = backup;
    if (span === undefined || problem !== undefined || ownerOfBackup(state, backup) === "other_incarnation")
      continue;
    const before = at <= (spans.at(-1)?.untilMs ?? -Infinity) ? spans.pop() : undefined;
    spans.push({ fromMs: before?.fromMs ?? at, untilMs: Math.max(before?.untilMs ?? at, span.untilMs) });
  }
  return spans;
}

export function covers({ at, span }: Pick<Listed, "at" | "span">, atMs: number): boolean {
  return span !== undefined && at <= atMs && atMs <= span.untilMs;
}

/** Chooses among one database's backups the one with the least log to replay. Throws `change_refused` if none covers the time. */
export function backupCovering<B extends Listed>(state: State, backups: readonly B[], atMs: number): B {
  const candidates = backups.filter((one) => covers(one, atMs)).toSorted((a, b) => b.at - a.at);
  const { backup } = chooseBackup(candidates.map((one) => ({ ...one, owner: ownerOfBackup(state, one) })));
  if (backup === undefined) throw outsideOf(restorableSpans(state, backups), atMs);
  return backup;
}

/** Returns how far to replay a backup's log, if at all. Throws `change_refused` if it does not cover the time. */
export function logTargetOf(backup: Pick<Listed, "at" | "span">, moment?: Moment): { log?: LogTarget } {
  const { at: fromMs, span } = backup;
  if (typeof moment === "number" && !covers(backup, moment))
    throw outsideOf(span === undefined ? [] : [{ fromMs, untilMs: span.untilMs }], moment);
  if (span === undefined || moment === undefined) return {};
  return { log: { head: span.head, ...(moment !== "latest" && { atMs: moment }) } };
}

function outsideOf(spans: readonly TimeSpan[], atMs: number): AppError {
  const known = spans
    .slice(-SPANS_IN_MESSAGE_MAX)
    .map((one) => formatTimeSpan(one.fromMs, one.untilMs))
    .join(", and ");
  return new AppError("change_refused", {
    what: `restore the database as of ${isoSeconds(epochMs(atMs))}`,
    reason:
      known === ""
        ? "it has no continuous archive; restore one of `muster databases backups` by its ID"
        : `its backups cover only the time ${known}`,
  });
}

/**
 * Selects the batches to replay, from all of a backup's, oldest first. An engine stops at a time only if it finds a later
 * commit. Each batch with files that advances the time ends with one. Without files nothing was committed, so all is replayed.
 */
export function replayOf<B extends Pick<LogBatch, "at" | "files">>(
  batches: readonly B[],
  atMs: number | undefined,
): { readonly batches: readonly B[]; readonly stopAtMs: number | null } {
  if (atMs === undefined) return { batches, stopAtMs: null };
  const last = batches.findIndex(({ at }) => at >= atMs);
  if (last === -1) throw new Error("the archive ends before that time");
  return { batches: batches.slice(0, last + 1), stopAtMs: batches[last]?.files.length === 0 ? null : atMs };
}
