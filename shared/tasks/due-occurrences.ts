import { occurrencesOf } from "#shared/lib/cron-schedule.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";
import { hasStarted, runsOf } from "#shared/registry/queries/tasks.ts";
import { isActiveRun } from "#shared/lib/run-status.ts";
import type { Task } from "#shared/registry/records/task.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// Decides what becomes of a task's occurrences. Only the newest one that is due can start; earlier ones are missed.

/** How late an occurrence may still start. */
const LATE_MS_MAX = 3_600_000;
/** Missed occurrences are counted up to this many at a time. */
const COUNTED_MAX = 100;

type State = Readonly<RegistryState>;

/** The first occurrence after each task's cursor. A record never changes, and the leader asks several times a second. */
const firstOccurrences = new WeakMap<Task, number>();

/** Returns the first occurrence of a task that may still start; Infinity if there is none. */
export function nextOccurrence(state: State, task: Task, nowMs: number): number {
  const { schedule, timeZone, cursor, started } = task;
  if (schedule === null || isRehearsal(state)) return Infinity;
  const next = occurrencesOf({ schedule, timeZone });
  const first = next(Math.max(Math.min(cursor ?? nowMs, nowMs), nowMs - LATE_MS_MAX));
  return started.reduce(
    (due, { first: from, last }) => (from <= due && due <= last ? next(last) : due),
    first,
  );
}

/** Returns the command that moves a task's cursor, or null if it stays. A rehearsal starts nothing by itself. */
export function scheduleStep(state: State, task: Task, nowMs: number): CommandOf<"task.advance"> | null {
  const { id, schedule, timeZone, cursor } = task;
  if (schedule === null || isRehearsal(state)) return null;
  const moveTo = (ms: number) =>
    ({ type: "task.advance", id, seen: { cursor, schedule, timeZone }, cursor: epochMs(ms) }) as const;
  if (cursor === null || cursor > nowMs) return moveTo(nowMs);
  const first = firstOccurrences.get(task) ?? occurrencesOf({ schedule, timeZone })(cursor);
  firstOccurrences.set(task, first);
  if (first > nowMs) return task.isRecovered ? moveTo(nowMs) : null;

  const next = occurrencesOf({ schedule, timeZone });
  const recent = occurrencesIn(next, Math.max(cursor, nowMs - LATE_MS_MAX), nowMs);
  const candidate = task.isRecovered ? undefined : recent.at(-1);
  const startable = candidate === undefined || hasStarted(task, candidate) ? undefined : candidate;
  const passedMs = startable === undefined ? nowMs : startable - 1;
  const skipped = occurrencesIn(next, cursor, passedMs).filter((ms) => !hasStarted(task, ms));
  const active = runsOf(state, id).find(isActiveRun);
  const [firstSkipped] = skipped;
  const missed = firstSkipped !== undefined && {
    missed: {
      due_at: epochMs(firstSkipped),
      count: skipped.length,
      reason: task.isRecovered
        ? "the cluster was recovered from an earlier copy, so it is not known whether it ran"
        : active === undefined
          ? "the cluster had no leader then, or the clock jumped ahead"
          : `run ${active.number} had not ended`,
    },
  };
  if (startable !== undefined && active === undefined) return { ...moveTo(startable), ...missed, run: true };
  // An occurrence that waits for the active run leaves the cursor before it.
  return startable !== undefined && first === startable ? null : { ...moveTo(passedMs), ...missed };
}

function occurrencesIn(next: (afterMs: number) => number, afterMs: number, untilMs: number): number[] {
  const found: number[] = [];
  for (let ms = next(afterMs); ms <= untilMs && found.length < COUNTED_MAX; ms = next(ms)) found.push(ms);
  return found;
}
