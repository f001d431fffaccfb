import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";

import { childEnvironment } from "#agent/lib/child-environment.ts";
import type { BlockRange } from "#shared/instances/block-ranges.ts";

/** Prints the range of blocks of each run of data in its input. Node has no `SEEK_DATA` (3) and `SEEK_HOLE` (4). */
const PRINT_DATA_BLOCKS = String.raw`
  for (my ($bytes, $at) = (shift, 0); $at = sysseek(STDIN, $at, 3); $at = $end * $bytes) {
    $end = int(((sysseek(STDIN, $at, 4) // exit 1) - 1) / $bytes) + 1;
    print int($at / $bytes), " $end\n";
  }
  exit !$!{ENXIO}`;

/** Returns the blocks of an open file that are not holes. */
export async function dataBlocks(fd: number, blockBytes: number, signal: AbortSignal): Promise<BlockRange[]> {
  const child = spawn("perl", ["-e", PRINT_DATA_BLOCKS, String(blockBytes)], {
    stdio: [fd, "pipe", "ignore"],
    env: childEnvironment("tool"),
    signal,
  });
  const ranges: BlockRange[] = [];
  createInterface(child.stdout as NodeJS.ReadableStream).on("line", (line) => {
    const [[from = 0, to = 0], last] = [line.split(" ").map(Number), ranges.at(-1)];
    if (last?.[1] === from) last[1] = to;
    else ranges.push([from, to]);
  });
  const [code] = (await once(child, "close")) as [number | null];
  if (code !== 0) throw new Error("perl cannot determine which parts of a disk are in use");
  return ranges;
}
