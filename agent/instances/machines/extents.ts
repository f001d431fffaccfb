import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";

import { variablesFor } from "#agent/programs/surroundings.ts";
import { runOf, type Run } from "#shared/instances/blocks.ts";

const MAP_MS_MAX = 100_000;
/** Path at which qemu-img opens the file or socket that it inherits. */
const HANDED = "/proc/self/fd/3";
const EXTENT = /"start": (\d+), "length": (\d+),.*"data": (true|false)/;

/** Returns the blocks of an open file that are not holes. */
export function writtenIn(fd: number): Promise<Run[]> {
  return mapped(fd, ["--force-share", "-f", "raw", HANDED], true);
}

/** Returns the blocks in a dirty bitmap exported by the NBD server at this socket. qemu-img shows them as holes. */
export function changedIn(fd: number, { name, bitmap }: Record<"name" | "bitmap", string>): Promise<Run[]> {
  const server = `server.type=unix,server.path=${HANDED}`;
  const options = `driver=nbd,${server},export=${name},x-dirty-bitmap=qemu:dirty-bitmap:${bitmap}`;
  return mapped(fd, ["--image-opts", options], false);
}

/** Parses the output of `qemu-img map` line by line, because a disk may have a million extents. */
async function mapped(fd: number, image: readonly string[], hasData: boolean): Promise<Run[]> {
  const child = spawn("qemu-img", ["map", "--output=json", ...image], {
    stdio: ["ignore", "pipe", "ignore", fd],
    env: variablesFor("tool"),
    timeout: MAP_MS_MAX,
  });
  const runs: Run[] = [];
  let extents = 0;
  createInterface(child.stdout as NodeJS.ReadableStream).on("line", (line) => {
    const [, start, length, data] = EXTENT.exec(line) ?? [];
    if (data !== undefined) extents += 1;
    if (data !== String(hasData)) return;
    const [run, last] = [runOf(Number(start), Number(length)), runs.at(-1)];
    if (last !== undefined && run[0] <= last[1]) last[1] = run[1];
    else runs.push(run);
  });
  const [code] = (await once(child, "close")) as [number | null];
  if (code !== 0 || extents === 0) throw new Error("qemu-img cannot tell which parts of a disk are in use");
  return runs;
}
