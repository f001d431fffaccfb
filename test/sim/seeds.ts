import { IS_EXTENDED } from "#test/support/extended.ts";

/** Returns the first seeds, more of them in an extended run. SIM_SEEDS sets their number, and SIM_SEED selects one. */
export function selectSeeds(extended: number, usual = 10): number[] {
  const single = process.env["SIM_SEED"];
  if (single !== undefined) return [Number(single)];
  const length = Number(process.env["SIM_SEEDS"] ?? (IS_EXTENDED ? extended : usual));
  return Array.from({ length }, (_, i) => i + 1);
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
