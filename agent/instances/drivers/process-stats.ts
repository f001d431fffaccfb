import { readFile } from "node:fs/promises";

import type { ProcessTrees, TreeMember } from "#agent/host/supervision/process-tree.ts";

/**
 * Returns the processes whose private memory exceeds the limit for their leader. Memory that is only reserved, such as
 * thread stacks, does not count.
 */
export async function findOverMemoryLimit(
  trees: ProcessTrees,
  bytesMax: ReadonlyMap<number, number>,
): Promise<readonly TreeMember[]> {
  const overLimit = [];
  for (const member of await trees.of(new Set(bytesMax.keys()))) {
    const { privateBytes } = await processMemory(member.pid);
    if (privateBytes > (bytesMax.get(member.leader) ?? Infinity)) overLimit.push(member);
  }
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

/** Private memory is anonymous plus swapped memory, without file-backed and shared pages (proc_pid_status(5)). */
export async function processMemory(
  pid: number,
): Promise<{ readonly residentBytes: number; readonly privateBytes: number }> {
  const status = await readFile(`/proc/${pid}/status`, "utf8").catch(() => "");
  const bytesOf = (name: string): number =>
    Number(new RegExp(String.raw`^${name}:\s+(\d+) kB$`, "m").exec(status)?.[1] ?? 0) * 1024;
  return { residentBytes: bytesOf("VmRSS"), privateBytes: bytesOf("RssAnon") + bytesOf("VmSwap") };
}
