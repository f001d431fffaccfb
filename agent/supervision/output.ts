import type { FileHandle } from "node:fs/promises";
import { join } from "node:path";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import { OUTPUT_BYTES_MAX } from "#agent/programs/surroundings.ts";

const { hosted: BYTES_MAX, lastWords: TAIL_BYTES } = OUTPUT_BYTES_MAX;

/** What the process in a folder prints; of one that runs apart, the end of what it has printed before its own end. */
export const outputIn = (folder: string): string => join(folder, "output.log");

/** Where a process writes what it prints, for as long as it lives. Always at the end, so that the file can be emptied meanwhile. */
export async function openOutput(folder: string): Promise<FileHandle> {
  const path = WorkloadPath.entry(outputIn(folder));
  if ((await path.stat())?.isFile() === false) await path.remove();
  return path.open("append");
}

/** The end of what the process in a folder has printed; empty where there is nothing. */
export async function endOfOutput(folder: string): Promise<string> {
  try {
    await using file = await WorkloadPath.entry(outputIn(folder)).open();
    const from = Math.max(0, (await file.stat()).size - TAIL_BYTES);
    const { buffer, bytesRead } = await file.read(Buffer.alloc(TAIL_BYTES), 0, TAIL_BYTES, from);
    return buffer.toString("utf8", 0, bytesRead);
  } catch {
    return "";
  }
}

/** Once the output is longer than that, the end of it moves to `output.log.1`, in place of what was there. The process may go on writing. */
export async function boundOutput(folder: string, bytesMax: number = BYTES_MAX): Promise<void> {
  const path = WorkloadPath.entry(outputIn(folder));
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
    await file.truncate(); // Also where there is no room for a copy: just then.
  }
}
