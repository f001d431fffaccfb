const FIRST_MS = 500;
const LONGEST_MS = 60_000;
/** A process that runs this long resets the restart backoff. */
const STEADY_MS = 60_000;

/** Returns the updated count of consecutive exits after a run of `ranMs`. */
export function consecutiveExits(before: number, ranMs: number): number {
  return ranMs >= STEADY_MS ? 1 : before + 1;
}

/** Returns the restart delay, which doubles with each consecutive exit. */
export function restartDelayMs(consecutiveExits: number): number {
  return Math.min(LONGEST_MS, FIRST_MS * 2 ** (consecutiveExits - 1));
}
