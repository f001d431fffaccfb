import type { FileHandle } from "node:fs/promises";
import { join } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { readOutputTail } from "#agent/host/supervision/output-log.ts";
import { isLinkable, runInSandbox } from "#agent/host/supervision/sandbox.ts";
import { redisPrograms } from "./binary-names.ts";

/** Generous upper bound on the data written since the append-only file was last synced. */
const TORN_BYTES_MAX = 64 * 1024 * 1024;
const READ_BYTES = 1024 * 1024;
const CHECK_MS_MAX = 600_000;
const LOG_TAIL_LINES = 3;

/**
 * Repairs the append-only file after a power loss. The file system may have stored its length but not its tail, leaving
 * zeros that make Redis reject the file. That tail was never durable, so it is truncated; Redis itself skips a partial
 * last command. An intact file never ends in a zero.
 */
export async function repairAppendOnlyFile(
  workDir: string,
  { name, directory }: { readonly name: string; readonly directory: string },
): Promise<void> {
  const root = new WorkloadPath(workDir);
  const parts = (await root.below(directory).list()).flatMap((part) => {
    const number = part.startsWith(`${name}.`)
      ? /^(\d+)\.incr\.aof$/.exec(part.slice(name.length + 1))
      : null;
    return number === null ? [] : [{ path: root.below(directory).below(part), number: Number(number[1]) }];
  });
  const newest = parts.toSorted((a, b) => b.number - a.number)[0]?.path;
  // Before Redis 7.0 there is a single append-only file.
  const path = newest ?? ((await root.list()).includes(name) ? root.below(name) : null);
  if (path === null) return;
  await using file = await path.open("update");
  await truncateTrailingZeros(file);
  if (await lastStartRejectedAof(workDir)) await truncateAtCorruption(file, path, root.below("muster-check"));
}

async function truncateTrailingZeros(file: FileHandle): Promise<void> {
  const { size } = await file.stat();
  let end = size;
  while (end > 0 && size - end < TORN_BYTES_MAX) {
    const from = Math.max(0, end - READ_BYTES);
    const { buffer, bytesRead } = await file.read(Buffer.alloc(end - from), 0, end - from, from);
    const last = buffer.subarray(0, bytesRead).findLastIndex((byte) => byte !== 0);
    end = from + last + 1;
    if (last >= 0) break;
  }
  await truncateTail(file, end);
}

/** Truncates an append-only file by at most what could be unsynced. Discarding more is up to the operator. */
async function truncateTail(file: FileHandle, end: number): Promise<void> {
  const { size } = await file.stat();
  if (end >= size || size - end >= TORN_BYTES_MAX) return;
  await file.truncate(end);
  await file.sync();
}

async function lastStartRejectedAof(workDir: string): Promise<boolean> {
  const lines = (await readOutputTail(workDir)).trimEnd().split("\n");
  return lines.slice(-LOG_TAIL_LINES).some((line) => line.includes("Bad file format reading"));
}

/**
 * Truncates at the first corruption: writes reach the disk in any order, so a power loss can leave a hole before newer
 * commands. `redis-check-aof` finds it, which takes as long as loading the file.
 */
async function truncateAtCorruption(
  file: FileHandle,
  path: WorkloadPath,
  scratch: WorkloadPath,
): Promise<void> {
  const { checkAppendOnly } = await redisPrograms();
  const cwd = await scratch.makePrivate();
  try {
    // `redis-check-aof` opens the file for writing, though it only reads.
    const to = join(cwd, "checked.aof");
    await ((await isLinkable((await file.stat()).mode, "write")) ? path.linkTo(to) : path.copyTo(to));
    const options = { cwd, signal: AbortSignal.timeout(CHECK_MS_MAX) };
    const { output } = await runInSandbox([checkAppendOnly, "checked.aof"], options);
    const [, end] = /\bok_up_to=(\d+)/.exec(output) ?? [];
    if (end !== undefined) await truncateTail(file, Number(end));
  } finally {
    await scratch.remove();
  }
}
