import { median } from "#test/bench/statistics.ts";

/** How much the last quarter of a soak may exceed the quarter before it, as a share of that. */
const GROWTH_MAX = 0.03;

/** Returns the median of each quarter of the samples. */
export function quarterMedians(samples: readonly number[]): number[] {
  const at = (quarter: number): number => Math.round((quarter * samples.length) / 4);
  return [0, 1, 2, 3].map((quarter) => median(samples.slice(at(quarter), at(quarter + 1))));
}

/**
 * Whether a quantity has stopped growing. The first half does not count, because some things are kept for an hour.
 *
 * @param noise A difference that the quantity shows without any trend.
 */
export function hasLevelledOff(samples: readonly number[], noise: number): boolean {
  const [, , third = NaN, fourth = NaN] = quarterMedians(samples);
  return fourth - third <= Math.max(noise, third * GROWTH_MAX);
}
