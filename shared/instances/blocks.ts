import { Type, type Static } from "typebox";

// Block ranges, used to compare and synchronize two copies of a disk.

/** Every disk size is a multiple of the block size. */
export const BLOCK_BYTES = 256 * 1024;
/** Maximum number of block ranges per disk in one message. */
export const RUNS_MAX = 4096;

/** A half-open range of block numbers. */
export const Run = Type.Tuple([Type.Integer({ minimum: 0 }), Type.Integer({ minimum: 0 })]);
export type Run = Static<typeof Run>;

/** Returns the blocks that a byte range overlaps. */
export function runOf(start: number, length: number): Run {
  return [Math.floor(start / BLOCK_BYTES), Math.ceil((start + length) / BLOCK_BYTES)];
}

/** Sorts and merges ranges, also bridging gaps of up to `gap` blocks. */
export function united(runs: readonly Run[], gap = 0): Run[] {
  const all: Run[] = [];
  for (const [from, to] of runs.toSorted(([a], [b]) => a - b)) {
    const last = all.at(-1);
    if (last !== undefined && from - last[1] <= gap) last[1] = Math.max(last[1], to);
    else if (to > from) all.push([from, to]);
  }
  return all;
}

/** Closes the smallest gaps until at most `BLOCK_RANGES_MAX` ranges remain. */
export function coarsened(runs: readonly Run[]): Run[] {
  let fewer = united(runs);
  for (let gap = 1; fewer.length > RUNS_MAX; gap *= 2) fewer = united(fewer, gap);
  return fewer;
}

export function countOf(runs: readonly Run[]): number {
  return runs.reduce((sum, [from, to]) => sum + to - from, 0);
}

/** Yields the ranges' block numbers in batches of `size`. */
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
