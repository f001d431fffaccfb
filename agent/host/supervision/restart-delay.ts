import { backoffMs } from "#shared/lib/backoff.ts";

const BACKOFF_INITIAL_MS = 500;
const BACKOFF_MS_MAX = 60_000;
/** A process that runs this long resets the restart backoff. */
const STABLE_AFTER_MS = 60_000;

export function consecutiveExits(before: number, ranMs: number): number {
  return ranMs >= STABLE_AFTER_MS ? 1 : before + 1;
}

export function restartDelayMs(consecutiveExits: number): number {
  return backoffMs(consecutiveExits - 1, BACKOFF_INITIAL_MS, BACKOFF_MS_MAX);
}
