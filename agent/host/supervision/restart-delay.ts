const BACKOFF_INITIAL_MS = 500;
const BACKOFF_MS_MAX = 60_000;
/** A process that runs this long resets the restart backoff. */
const STABLE_AFTER_MS = 60_000;

export function consecutiveExits(before: number, ranMs: number): number {
  return ranMs >= STABLE_AFTER_MS ? 1 : before + 1;
}

export function restartDelayMs(consecutiveExits: number): number {
  return Math.min(BACKOFF_MS_MAX, BACKOFF_INITIAL_MS * 2 ** (consecutiveExits - 1));
}
