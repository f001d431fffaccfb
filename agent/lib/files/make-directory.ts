import { chmod, mkdir, stat } from "node:fs/promises";
import { dirname } from "node:path";

import { errorCode } from "#shared/lib/system-error-code.ts";

/**
 * Creates a directory and its missing ancestors with exactly this mode, regardless of the umask. Avoids mkdir's
 * `recursive` option, which loops forever below a directory that accepts no entries (`/proc/x`) and blocks a pool
 * thread.
 */
export async function makeDirectory(path: string, mode: number): Promise<void> {
  const exists = await tryMakeDirectory(path, mode);
  if (exists || dirname(path) === path) return;
  await makeDirectory(dirname(path), mode);
  await tryMakeDirectory(path, mode);
}

/** Creates one directory unless it exists. Returns false if its parent is missing. */
async function tryMakeDirectory(path: string, mode: number): Promise<boolean> {
  try {
    await mkdir(path, { mode });
  } catch (error) {
    const code = errorCode(error);
    if (code === "ENOENT") return false;
    if (code === "EEXIST" && (await stat(path)).isDirectory()) return true;
    throw error;
  }
  await chmod(path, mode);
  return true;
}
