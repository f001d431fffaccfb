import { Loop } from "./clock/loop.ts";
import { SystemClock } from "./clock/system-clock.ts";

/**
 * Repeats a check until disposed, and aborts the returned signal with its first rejection. The period is real time,
 * for checks of what a child process does to the host.
 */
export function abortOnFailure(
  everyMs: number,
  check: () => Promise<void>,
): Disposable & { readonly signal: AbortSignal } {
  const failed = new AbortController();
  const onError = (error: unknown): void => failed.abort(error);
  const loop = new Loop({ clock: new SystemClock() }, check, { everyMs, onError }).start();
  return { signal: failed.signal, [Symbol.dispose]: () => loop[Symbol.dispose]() };
}
