import type { FileHandle } from "node:fs/promises";
import { join } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { OUTPUT_BYTES_MAX } from "#agent/lib/child-environment.ts";

const { hosted: BYTES_MAX, lastWords: TAIL_BYTES } = OUTPUT_BYTES_MAX;

/** Returns the path of a process's output log. For an isolated process it holds only the output before exit. */
export const outputLogPath = (directory: string): string => join(directory, "output.log");

/** Opens a process's output log in append mode, so that it can be truncated while in use. */
export async function openOutput(directory: string): Promise<FileHandle> {
  const path = WorkloadPath.entry(outputLogPath(directory));
  if ((await path.stat())?.isFile() === false) await path.remove();
  return path.open("append");
}

/**
 * Returns the last lines of a process's output. A line that the limit cuts is dropped, unless it is the only one:
 * its start may be what marks it as secret.
 */
export async function readOutputTail(directory: string): Promise<string> {
  try {
    await using file = await WorkloadPath.entry(outputLogPath(directory)).open();
    const from = Math.max(0, (await file.stat()).size - TAIL_BYTES);
    const { buffer, bytesRead } = await file.read(Buffer.alloc(TAIL_BYTES), 0, TAIL_BYTES, from);
    const text = buffer.toString("utf8", 0, bytesRead);
    return from === 0 ? text : text.slice(text.trimEnd().indexOf("\n") + 1);
  } catch {
    return "";
  }
}

/** Copies an oversized log's tail over `output.log.1` and truncates the log. The process may keep writing. */
export async function rotateOutput(directory: string, bytesMax: number = BYTES_MAX): Promise<void> {
  const path = WorkloadPath.entry(outputLogPath(directory));
  const found = await path.stat().catch(() => null);
  if (found?.isFile() !== true || found.size <= bytesMax) return;
  await using file = await path.open("update");
  try {
    const { buffer, bytesRead } = await file.read(Buffer.alloc(bytesMax), 0, bytesMax, found.size - bytesMax);
    const rotated = WorkloadPath.entry(`${path.text}.1`);
    await rotated.remove();
    await using copy = await rotated.open("create");
    await copy.writeFile(buffer.subarray(0, bytesRead));
  } finally {
    await file.truncate(); // Truncate the log even if copying it failed: the disk may be full.
  }
}
