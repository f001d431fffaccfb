import { addAbortListener } from "node:events";

import type { Clock } from "#agent/ports/clock.ts";

/** The abort reason of a wait that is no longer needed. Shared, because a new one would capture a stack trace. */
export const WAIT_ENDED = new DOMException("This operation was aborted", "AbortError");

/**
 * Waits at most `ms` for `work`, then returns or throws what `onTimeout` does. Rejects if `signal` aborts first. A
 * promise is left running and its outcome ignored; a function receives a signal that aborts when the wait ends.
 */
export async function raceTimeout<T, Late = undefined>(
  clock: Pick<Clock, "sleep">,
  ms: number,
  work: Promise<T> | ((signal: AbortSignal) => Promise<T>),
  onTimeout?: () => Late,
  signal?: AbortSignal,
): Promise<T | NoInfer<Late>> {
  const done = new AbortController();
  const ended = signal === undefined ? done.signal : AbortSignal.any([signal, done.signal]);
  try {
    const working = typeof work === "function" ? work(ended) : work;
    return await Promise.race([working, clock.sleep(ms, ended).then(onTimeout)]);
  } finally {
    done.abort(WAIT_ENDED);
  }
}

/** Waits for `work`, or rejects with the signal's reason. The work itself is not canceled. */
export async function raceAbort<T>(work: Promise<T>, signal: AbortSignal): Promise<T> {
  const aborted = Promise.withResolvers<never>();
  using _listening = addAbortListener(signal, () => aborted.reject(signal.reason));
  return await Promise.race([work, aborted.promise]);
}

/** Calls `onTimeout` after `ms`, unless the result is disposed first. */
export function startTimer(clock: Pick<Clock, "sleep">, ms: number, onTimeout: () => void): Disposable {
  const canceled = new AbortController();
  clock.sleep(ms, canceled.signal).then(onTimeout, () => undefined);
  return { [Symbol.dispose]: () => canceled.abort(WAIT_ENDED) };
}

/** Returns a clock that stands still while this process waits for a CPU, so that no timeout blames that on others. */
export function excludingCpuWait(clock: Clock): Pick<Clock, "sleep"> {
  return {
    async sleep(ms, signal) {
      const endMs = ownTimeMs(clock) + ms;
      for (let leftMs = ms; leftMs >= 1; leftMs = Math.min(leftMs - 1, endMs - ownTimeMs(clock)))
        await clock.sleep(leftMs, signal);
    },
  };
}

/** Returns the monotonic time by which `excludingCpuWait` sleeps. */
export function ownTimeMs(clock: Clock): number {
  return clock.monotonicMs() - (clock.cpuWaitMs?.() ?? 0);
}
