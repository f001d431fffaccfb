import type { Prng } from "#shared/lib/prng.ts";

/** Fault types and rates. Each seed gets its own mix, so that no fault always masks another. */
export interface Faults {
  readonly loss: number;
  readonly duplication: number;
  readonly delayMax: number;
  /** Probability that a message has a very long delay. */
  readonly straggle: number;
  readonly crashAtStep: number;
  readonly slowDisk: number;
  /** Maximum downtime of a member, in simulation time units. */
  readonly downMax: number;
  /** Minimum and maximum time units between ticks, which models clock drift. */
  readonly tick: readonly [number, number];
  /** Scales election timeout jitter. A small value makes members campaign simultaneously. */
  readonly jitter: number;
  /** The `between*` fields are mean intervals between events, in simulation time units. */
  readonly betweenPartitions: number;
  readonly betweenCrashes: number;
  readonly betweenFreezes: number;
  readonly betweenConfigChanges: number;
  readonly betweenTransfers: number;
  readonly betweenCompactions: number;
  readonly betweenPulls: number;
  /** Maximum bytes of log entries in one pull response. */
  readonly pullBytes: number;
}

const NEVER = Number.POSITIVE_INFINITY;

/** Settings used after all faults are healed. */
export const NO_FAULTS: Faults = {
  loss: 0,
  duplication: 0,
  delayMax: 2,
  straggle: 0,
  crashAtStep: 0,
  slowDisk: 0,
  downMax: 1,
  tick: [4, 6],
  jitter: 1,
  betweenPartitions: NEVER,
  betweenCrashes: NEVER,
  betweenFreezes: NEVER,
  betweenConfigChanges: NEVER,
  betweenTransfers: NEVER,
  betweenCompactions: 200,
  betweenPulls: 10,
  pullBytes: 4000,
};

export function randomFaults(prng: Prng): Faults {
  return {
    loss: prng.pick([0, 0, 0.02, 0.1, 0.3]),
    duplication: prng.pick([0, 0.05, 0.2]),
    delayMax: prng.pick([1, 3, 10, 40]),
    straggle: prng.pick([0, 0, 0.02]),
    crashAtStep: prng.pick([0, 0, 0.003, 0.02]),
    slowDisk: prng.pick([0, 0.1, 0.5]),
    downMax: prng.pick([10, 200]),
    tick: prng.pick([
      [4, 6],
      [1, 10],
    ]),
    jitter: prng.pick([1, 1, 0.2]),
    betweenPartitions: prng.pick([NEVER, 300, 80]),
    betweenCrashes: prng.pick([NEVER, 300, 80]),
    betweenFreezes: prng.pick([NEVER, 300, 100]),
    betweenConfigChanges: prng.pick([NEVER, 100, 20]),
    betweenTransfers: prng.pick([NEVER, 200, 60]),
    betweenCompactions: prng.pick([NEVER, 100, 20]),
    betweenPulls: prng.pick([200, 40, 10]),
    pullBytes: prng.pick([1, 200, 4000]),
  };
}
