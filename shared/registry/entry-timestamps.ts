import type { EpochMs } from "#shared/lib/time.ts";

/**
 * Maximum offset from the voters' clocks at which the leader still timestamps entries with its own. Matches the limit
 * for joining hosts.
 */
const CLOCK_OFFSET_MS_MAX = 5000;

/**
 * Returns the median of the voters' clocks. `offsetsMs` holds the known offsets of other voters ahead of the leader. Of
 * two middle values, the one closer to the log time wins, since a wrong clock is usually far from it.
 */
export function medianVoterTime(ownMs: number, offsetsMs: readonly number[], logMs: EpochMs): number {
  const times = [0, ...offsetsMs].map((offsetMs) => ownMs + offsetMs).sort((a, b) => a - b);
  const upper = times[times.length >> 1] ?? ownMs;
  const lower = times[(times.length - 1) >> 1] ?? ownMs;
  return Math.abs(upper - logMs) < Math.abs(lower - logMs) ? upper : lower;
}

/** Returns the timestamp for a new entry. Log time never goes back, so a leader clock far ahead must not be used. */
export function entryTimestamp(ownMs: EpochMs, votersMs: number): number {
  return Math.abs(ownMs - votersMs) > CLOCK_OFFSET_MS_MAX ? Math.max(0, Math.round(votersMs)) : ownMs;
}
