import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";

import { childEnvironment } from "#agent/lib/child-environment.ts";
import { blockRangeOf, type BlockRange } from "#shared/instances/block-ranges.ts";

const MAP_TIMEOUT_MS = 100_000;
/** Path at which qemu-img opens the socket that it inherits. */
const INHERITED_FD_PATH = "/proc/self/fd/3";
const EXTENT = /"start": (\d+), "length": (\d+),.*"data": (true|false)/;

/** Returns the blocks in a dirty bitmap exported by the NBD server at this socket. qemu-img shows them as holes. */
export async function dirtyBlocks(
  fd: number,
  { name, bitmap }: Record<"name" | "bitmap", string>,
): Promise<BlockRange[]> {
  const server = `server.type=unix,server.path=${INHERITED_FD_PATH}`;
  const options = `driver=nbd,${server},export=${name},x-dirty-bitmap=qemu:dirty-bitmap:${bitmap}`;
  const child = spawn("qemu-img", ["map", "--output=json", "--image-opts", options], {
    stdio: ["ignore", "pipe", "ignore", fd],
    env: childEnvironment("tool"),
    timeout: MAP_TIMEOUT_MS,
  });
  const ranges: BlockRange[] = [];
  let extents = 0;
  // A disk may have a million extents.
  createInterface(child.stdout as NodeJS.ReadableStream).on("line", (line) => {
    const [, start, length, data] = EXTENT.exec(line) ?? [];
    if (data !== undefined) extents += 1;
    if (data !== "false") return;
    const [range, last] = [blockRangeOf(Number(start), Number(length)), ranges.at(-1)];
    if (last !== undefined && range[0] <= last[1]) last[1] = range[1];
    else ranges.push(range);
  });
  const [code] = (await once(child, "close")) as [number | null];
  if (code !== 0 || extents === 0)
    throw new Error("qemu-img cannot determine which parts of a disk have changed");
  return ranges;
}
