import { readFile } from "node:fs/promises";

import type { ProcessTrees } from "#agent/host/supervision/process-tree.ts";
import type { ProcessStats } from "#agent/host/supervision/process-watch.ts";

/**
 * Returns the processes whose private memory exceeds their session's limit. Memory that is only reserved, such as
 * thread stacks, does not count.
 */
export async function findOverMemoryLimit(
  trees: ProcessTrees,
  bytesMax: ReadonlyMap<number, number>,
): Promise<readonly Pick<ProcessStats, "pid" | "session">[]> {
  const overLimit = [];
  for (const { pid, session } of await trees.of(new Set(bytesMax.keys())))
    if ((await privateMemoryBytes(pid)) > (bytesMax.get(session) ?? Infinity))
      overLimit.push({ pid, session });
  return overLimit;
}

/**
 * Returns the bytes read and written, including by reaped children (proc(5), `/proc/PID/io`). Null if the processes
 * belong to another user.
 */
export async function processDiskIo(
  pids: readonly number[],
): Promise<{ readonly read: number; readonly written: number } | null> {
  let text = "";
  for (const pid of pids) text += await readFile(`/proc/${pid}/io`, "utf8").catch(() => "");
  const sum = (pattern: RegExp): number => text.matchAll(pattern).reduce((all, [, n]) => all + Number(n), 0);
  return text === "" ? null : { read: sum(/^read_bytes: (\d+)$/gm), written: sum(/^write_bytes: (\d+)$/gm) };
}

/** Returns anonymous plus swapped memory, excluding file-backed and shared pages (proc(5), `/proc/PID/status`). */
async function privateMemoryBytes(pid: number): Promise<number> {
  const status = await readFile(`/proc/${pid}/status`, "utf8").catch(() => "");
  const sizes = [...status.matchAll(/^(?:RssAnon|VmSwap):\s+(\d+) kB$/gm)].map(([, kib]) => Number(kib));
  return sizes.reduce((sum, kib) => sum + kib, 0) * 1024;
}
