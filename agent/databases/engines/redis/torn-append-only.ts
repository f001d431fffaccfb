import type { FileHandle } from "node:fs/promises";
import { join } from "node:path";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import { endOfOutput } from "#agent/supervision/output.ts";
import { isLinkable, runInSandbox } from "#agent/supervision/sandbox.ts";
import { redisPrograms } from "./programs.ts";

/** What can have been written since the file was synced for the last time, and more. */
const TORN_BYTES_MAX = 64 * 1024 * 1024;
const READ_BYTES = 1024 * 1024;
/** Longest that a file is checked. Milliseconds. */
const CHECK_MS_MAX = 600_000;
/** Of the output of Redis, so many lines are its last words. */
const SAID_LAST = 3;

/**
 * Makes a Redis able to start after a power cut. The file system may have known the length of its append-only file before it had its end: there are
 * zeros then, and Redis refuses all of it. That end was on no disk, so it is cut off; half a command before it Redis leaves out by itself. No whole
 * file ends in a zero.
 */
export async function mendAppendOnlyFile(
  workDir: string,
  { name, folder }: { readonly name: string; readonly folder: string },
): Promise<void> {
  const root = new WorkloadPath(workDir);
  const parts = (await root.below(folder).list()).flatMap((part) => {
    const number = part.startsWith(`${name}.`)
      ? /^(\d+)\.incr\.aof$/.exec(part.slice(name.length + 1))
      : null;
    return number === null ? [] : [{ path: root.below(folder).below(part), number: Number(number[1]) }];
  });
  const newest = parts.toSorted((a, b) => b.number - a.number)[0]?.path;
  // Before 7.0 it is one file.
  const path = newest ?? ((await root.list()).includes(name) ? root.below(name) : null);
  if (path === null) return;
  await using file = await path.open("update");
  await cutZeros(file);
  if (await wasRefused(workDir)) await cutFault(file, path, root.below("muster-check"));
}

async function cutZeros(file: FileHandle): Promise<void> {
  const { size } = await file.stat();
  let end = size;
  while (end > 0 && size - end < TORN_BYTES_MAX) {
    const from = Math.max(0, end - READ_BYTES);
    const { buffer, bytesRead } = await file.read(Buffer.alloc(end - from), 0, end - from, from);
    const last = buffer.subarray(0, bytesRead).findLastIndex((byte) => byte !== 0);
    end = from + last + 1;
    if (last >= 0) break;
  }
  await cut(file, end);
}

/** Only what can have been on no disk: to cut off more is for an operator to decide. */
async function cut(file: FileHandle, end: number): Promise<void> {
  const { size } = await file.stat();
  if (end >= size || size - end >= TORN_BYTES_MAX) return;
  await file.truncate(end);
  await file.sync();
}

/** Whether Redis has ended at its last start because of a broken append-only file. */
async function wasRefused(workDir: string): Promise<boolean> {
  const said = (await endOfOutput(workDir)).trimEnd().split("\n");
  return said.slice(-SAID_LAST).some((line) => line.includes("Bad file format reading"));
}

/**
 * A power cut may have left a hole with newer commands behind it: what was written last reached the disk in any order. Redis's own tool tells how far the file
 * is whole, which takes as long as to load it.
 */
async function cutFault(file: FileHandle, path: WorkloadPath, scratch: WorkloadPath): Promise<void> {
  const { checkAppendOnly } = await redisPrograms();
  const cwd = await scratch.makePrivate();
  try {
    // The tool opens the file for writing, though it only reads.
    const to = join(cwd, "checked.aof");
    await ((await isLinkable((await file.stat()).mode, "write")) ? path.linkTo(to) : path.copyTo(to));
    const options = { cwd, signal: AbortSignal.timeout(CHECK_MS_MAX) };
    const { output } = await runInSandbox([checkAppendOnly, "checked.aof"], options);
    const [, end] = /\bok_up_to=(\d+)/.exec(output) ?? [];
    if (end !== undefined) await cut(file, Number(end));
  } finally {
    await scratch.remove();
  }
}
