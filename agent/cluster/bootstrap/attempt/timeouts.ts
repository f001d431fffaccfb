import type { Clock } from "#agent/ports/clock.ts";

/**
 * Stops waiting for work that cannot be cancelled, such as a file call on a hung mount. Rejects with the error that `late` makes after
 * `ms` milliseconds, or with the signal's reason. The work itself continues in the background and its outcome is ignored.
 */
export async function raceTimeout<T>(
  work: Promise<T>,
  options: {
    readonly clock: Clock;
    readonly ms: number;
    readonly signal: AbortSignal;
    readonly late: () => Error;
  },
): Promise<T> {
  const { clock, ms, signal, late } = options;
  const controller = new AbortController();
  const timer = clock.sleep(ms, AbortSignal.any([signal, controller.signal])).then(() => {
    throw late();
  });
  timer.catch(() => undefined);
  work.catch(() => undefined);
  try {
    return await Promise.race([work, timer]);
  } finally {
    controller.abort();
  }
}

/** Waits at most `ms` milliseconds for another agent, then rejects and aborts the signal that the work was given. */
export async function withResponseTimeout<T>(
  clock: Clock,
  ms: number,
  signal: AbortSignal,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const controller = new AbortController();
  const late = (): Error => new Error(`it did not answer within ${ms / 1000} s`);
  try {
    return await raceTimeout(work(AbortSignal.any([signal, controller.signal])), { clock, ms, signal, late });
  } finally {
    controller.abort();
  }
}

export interface TimeLimit extends AsyncDisposable {
  /** Aborts with the caller's signal, at the time limit, or when this is disposed of. */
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
