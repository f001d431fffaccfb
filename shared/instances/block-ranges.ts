import { Type, type Static } from "typebox";

// Block ranges, used to compare and synchronize two copies of a disk.

/** Every disk size is a multiple of the block size. */
export const BLOCK_BYTES = 256 * 1024;
/** Maximum number of block ranges per disk in one message. */
export const BLOCK_RANGES_MAX = 4096;

/** A half-open range of block numbers. */
export const BlockRange = Type.Tuple([Type.Integer({ minimum: 0 }), Type.Integer({ minimum: 0 })]);
export type BlockRange = Static<typeof BlockRange>;

/** Returns the blocks that a byte range overlaps. */
export function blockRangeOf(start: number, length: number): BlockRange {
  return [Math.floor(start / BLOCK_BYTES), Math.ceil((start + length) / BLOCK_BYTES)];
}

/** Sorts and merges disk block ranges, also bridging gaps of up to `gap` blocks. */
export function mergeRanges(ranges: readonly BlockRange[], gap = 0): BlockRange[] {
  const all: BlockRange[] = [];
  for (const [from, to] of ranges.toSorted(([a], [b]) => a - b)) {
    const last = all.at(-1);
    if (last !== undefined && from - last[1] <= gap) last[1] = Math.max(last[1], to);
    else if (to > from) all.push([from, to]);
  }
  return all;
}

/** Closes the smallest gaps between disk block ranges until at most `BLOCK_RANGES_MAX` remain. */
export function coarsenRanges(ranges: readonly BlockRange[]): BlockRange[] {
  let fewer = mergeRanges(ranges);
  for (let gap = 1; fewer.length > BLOCK_RANGES_MAX; gap *= 2) fewer = mergeRanges(fewer, gap);
  return fewer;
}

export function countBlocks(ranges: readonly BlockRange[]): number {
  return ranges.reduce((sum, [from, to]) => sum + to - from, 0);
}

export function* blockBatches(ranges: readonly BlockRange[], size: number): Generator<number[]> {
  let batch: number[] = [];
  for (const [from, to] of ranges)
    for (let block = from; block < to; block += 1) {
      if (batch.push(block) < size) continue;
      yield batch;
      batch = [];
    }
  if (batch.length > 0) yield batch;
}
