/** Worst local health score (0 to 8) of an agent that is not overloaded. See shared/cluster/membership/local-health-multiplier.ts. */
const SCORE_MAX = 2;
/** Highest recent event loop delay of an agent that is not overloaded. */
const LOOP_DELAY_MS_MAX = 1000;

/** How much longer an overloaded leader waits before it counts a silent host as down. */
export const OVERLOAD_WAIT_MS = 30_000;

/** Whether an agent is so slow that it may see live hosts as dead. */
export function isOverloaded(health: { readonly score: number; readonly loopDelayMs: number }): boolean {
  return health.score > SCORE_MAX || health.loopDelayMs > LOOP_DELAY_MS_MAX;
}
