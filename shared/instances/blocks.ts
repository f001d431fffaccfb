import { Type, type Static } from "typebox";

// Two copies of a disk are compared, and made the same, block by block.

/** Bytes; each disk has a whole number of them. */
export const BLOCK_BYTES = 256 * 1024;
/** So many runs of a disk go into one message. */
export const RUNS_MAX = 4096;

/** Blocks from the first number up to the second, which is left out. */
export const Run = Type.Tuple([Type.Integer({ minimum: 0 }), Type.Integer({ minimum: 0 })]);
export type Run = Static<typeof Run>;

/** Those that these bytes touch. */
export function runOf(start: number, length: number): Run {
  return [Math.floor(start / BLOCK_BYTES), Math.ceil((start + length) / BLOCK_BYTES)];
}

/** All their blocks in order, each once, and those in gaps of up to so many. */
export function united(runs: readonly Run[], gap = 0): Run[] {
  const all: Run[] = [];
  for (const [from, to] of runs.toSorted(([a], [b]) => a - b)) {
    const last = all.at(-1);
    if (last !== undefined && from - last[1] <= gap) last[1] = Math.max(last[1], to);
    else if (to > from) all.push([from, to]);
  }
  return all;
}

/** No more than RUNS_MAX, with the smallest gaps closed. */
export function coarsened(runs: readonly Run[]): Run[] {
  let fewer = united(runs);
  for (let gap = 1; fewer.length > RUNS_MAX; gap *= 2) fewer = united(fewer, gap);
  return fewer;
}

export function countOf(runs: readonly Run[]): number {
  return runs.reduce((sum, [from, to]) => sum + to - from, 0);
}

/** Their numbers, so many at a time. */
export function* batchesOf(runs: readonly Run[], size: number): Generator<number[]> {
  let batch: number[] = [];
  for (const [from, to] of runs)
    for (let block = from; block < to; block += 1) {
      if (batch.push(block) < size) continue;
      yield batch;
      batch = [];
    }
  if (batch.length > 0) yield batch;
}
