import { raceTimeout } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";

/** Waits at most `ms` milliseconds for another agent, then rejects and aborts the signal that the work was given. */
export function withResponseTimeout<T>(
  clock: Clock,
  ms: number,
  signal: AbortSignal,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const late = (): never => {
    throw new Error(`no response within ${ms / 1000} s`);
  };
  return raceTimeout(clock, ms, work, late, signal);
}

export interface TimeLimit extends AsyncDisposable {
  /** Signal that aborts with the caller's signal, on timeout, or when the time limit is disposed of. */
  readonly signal: AbortSignal;
}

/** Creates a signal that aborts with `reason` after `ms` milliseconds. Dispose of it when the work is done. */
export function timeLimit(clock: Clock, ms: number, signal: AbortSignal, reason?: Error): TimeLimit {
  const controller = new AbortController();
  const either = AbortSignal.any([signal, controller.signal]);
  const timer = clock.sleep(ms, either).then(
    () => controller.abort(reason),
    () => undefined,
  );
  return {
    signal: either,
    [Symbol.asyncDispose]: () => {
      controller.abort();
      return timer;
    },
  };
}
