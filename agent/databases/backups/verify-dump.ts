// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { chmod, copyFile, link, lstat, mkdir, rm } from "node:fs/promises";
import { dirname, join } from "node:path";

import { DRIVERS } from "#agent/databases/engines/supported-engines.ts";
import { isLinkable } from "#agent/host/supervision/sandbox.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";

const MEMORY_RESERVE_BYTES = 256 * 1024 ** 2;
/** The memory needed to load a dump is this multiple of its data size, and at least `MEMORY_BYTES_MIN`. */
const MEMORY_OVERHEAD_FACTOR = 1.3;
const MEMORY_BYTES_MIN = 64 * 1024 ** 2;

interface Dump {
  readonly engine: EngineKind;
  readonly directory: string;
  readonly files: readonly string[];
  readonly memoryBytes: number;
  readonly cfg?: Readonly<Record<string, unknown>>;
}

/**
 * Verifies a dump by loading links to its files in a temporary engine or, if memory is short, by reading each record.
 * Returns the method used. Rejects if the dump is corrupt.
 *
 * @param scratch An unused directory path on the same disk.
 */
export async function verifyDump(
  dump: Dump,
  { scratch, signal }: { readonly scratch: string; readonly signal: AbortSignal },
): Promise<DatabaseBackup["checked"]> {
  const memory = memoryBytesToLoad(dump.memoryBytes);
  const fitsInMemory = process.availableMemory() - memory > MEMORY_RESERVE_BYTES;
  await rm(scratch, { recursive: true, force: true });
  try {
    for (const name of dump.files) {
      const to = join(scratch, name);
      await mkdir(dirname(to), { recursive: true, mode: 0o700 });
      // Only .vylog files are modified in place, so they are copied instead of hard-linked.
      if (name.endsWith(".vylog")) await copyFile(join(dump.directory, name), to);
      else await linkOrCopy(join(dump.directory, name), to);
    }
    const data = { ...dump, directory: scratch, memoryBytes: memory, signal };
    await DRIVERS[dump.engine].verifyDump(data, fitsInMemory);
    return fitsInMemory ? "opened" : "read";
  } finally {
    await rm(scratch, { recursive: true, force: true });
  }
}

async function linkOrCopy(from: string, to: string): Promise<void> {
  const found = await lstat(from);
  if (!(await isLinkable(found.mode, "read"))) {
    // A file with one link is in the agent's private staging directory only. Others belong to a running database, and keep their mode.
    if (!found.isFile() || found.nlink > 1 || found.uid !== process.getuid?.()) return copyFile(from, to);
    await chmod(from, 0o644);
  }
  await link(from, to).catch(() => copyFile(from, to));
}

export function memoryBytesToLoad(dataBytes: number): number {
  return Math.max(MEMORY_BYTES_MIN, Math.ceil(dataBytes * MEMORY_OVERHEAD_FACTOR));
}
