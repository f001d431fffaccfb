const FIRST_SEED = Number(process.env["SIM_FIRST_SEED"] ?? 1);

/** Whether this run continues an earlier one, which has already run the tests with fixed seeds. */
export const IS_CONTINUATION = FIRST_SEED > 1;

/**
 * Returns the seeds from SIM_FIRST_SEED to SIM_SEEDS, or only SIM_SEED if it is set. Always returns at least one,
 * because Vitest fails a file without tests.
 */
export function selectSeeds(defaultLast: number): number[] {
  const single = process.env["SIM_SEED"];
  if (single !== undefined) return [Number(single)];
  const last = Math.max(FIRST_SEED, Number(process.env["SIM_SEEDS"] ?? defaultLast));
  return Array.from({ length: last - FIRST_SEED + 1 }, (_, i) => FIRST_SEED + i);
}

/** Memoizes a simulation, so that a seed's test and the coverage test share one run, whichever comes first. */
export function oncePerSeed(
  simulate: (seed: number) => Promise<void> | void,
): (seed: number) => Promise<void> {
  const runs = new Map<number, Promise<void>>();
  return (seed) => {
    const run = runs.get(seed) ?? Promise.resolve(seed).then(simulate);
    runs.set(seed, run);
    return run;
  };
}
