import { rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

const CHUNK = Buffer.alloc(64 * 1024);

/** Fills the disk that holds a directory. Returns a function that frees the space. */
export async function fill(directory: string): Promise<() => Promise<void>> {
  const path = join(directory, "filler");
  // Halve the chunk size on ENOSPC to fill the disk to the last page.
  for (let bytes = CHUNK.length; bytes >= 512;) {
    try {
      await writeFile(path, CHUNK.subarray(0, bytes), { flag: "a" });
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "ENOSPC") throw error;
      bytes /= 2;
    }
  }
  return () => rm(path, { force: true });
}
