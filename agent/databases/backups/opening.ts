// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { chmod, copyFile, link, lstat, mkdir, rm } from "node:fs/promises";
import { dirname, join } from "node:path";

import { DRIVERS } from "#agent/databases/engines/kinds.ts";
import { isLinkable } from "#agent/supervision/sandbox.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";

/** What has to be left of the memory while it is loaded beside everything else. Bytes. */
const MEMORY_LEFT = 256 * 1024 ** 2;
/** See memoryFor: a multiple of that, and no less than the least that an engine starts with. */
const SPREAD = 1.3;
const MEMORY_MIN = 64 * 1024 ** 2;

interface Dump {
  readonly engine: EngineKind;
  readonly folder: string;
  readonly files: readonly string[];
  readonly memoryBytes: number;
}

/**
 * Has an engine of its own load the data of a dump, in links to its files, and resolves with how it was checked. Rejects when it is damaged. Where
 * the memory is not enough for that, it is read record by record.
 *
 * @param scratch a folder on the same disk that is not there
 */
export async function openDump(
  dump: Dump,
  { scratch, signal }: { readonly scratch: string; readonly signal: AbortSignal },
): Promise<DatabaseBackup["checked"]> {
  const memory = memoryFor(dump.memoryBytes);
  const fits = process.availableMemory() - memory > MEMORY_LEFT;
  await rm(scratch, { recursive: true, force: true });
  try {
    for (const name of dump.files) {
      const to = join(scratch, name);
      await mkdir(dirname(to), { recursive: true, mode: 0o700 });
      // Only this kind of file is ever written to once it is there.
      if (name.endsWith(".vylog")) await copyFile(join(dump.folder, name), to);
      else await linkOrCopy(join(dump.folder, name), to);
    }
    const data = { folder: scratch, files: dump.files, memoryBytes: memory, signal };
    await DRIVERS[dump.engine].open(data, fits);
    return fits ? "opened" : "read";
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

/** What an engine needs to load data that takes so much. Bytes. */
export function memoryFor(dataBytes: number): number {
  return Math.max(MEMORY_MIN, Math.ceil(dataBytes * SPREAD));
}
