import { statfs } from "node:fs/promises";

/** File system statistics from statfs(2). */
interface StatfsCounts {
  readonly blocks: number;
  readonly bavail: number;
  /** Optimal transfer size, which may be a multiple of the block size on network file systems and FUSE. */
  readonly bsize: number;
  /** The file system's block size. Early releases of Node 24 do not report it. */
  readonly frsize?: number;
}

/** A file system's total and free space, as `df` shows them. */
export interface DiskSpace {
  readonly totalBytes: number;
  /** Free space available to this user, excluding blocks reserved for root. */
  readonly freeBytes: number;
}

export async function readDiskSpace(path: string): Promise<DiskSpace & { readonly hasFreeFiles: boolean }> {
  const found = await statfs(path);
  return { ...spaceOf(found), hasFreeFiles: found.files === 0 || found.ffree > 0 };
}

export function spaceOf({ blocks, bavail, bsize, frsize = 0 }: StatfsCounts): DiskSpace {
  const blockBytes = frsize > 0 ? frsize : bsize;
  return { totalBytes: blocks * blockBytes, freeBytes: bavail * blockBytes };
}
