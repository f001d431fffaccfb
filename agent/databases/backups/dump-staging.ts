import { dirname, join } from "node:path";

import type { EngineDump } from "#agent/databases/engines/engine-interface.ts";
import type { Locate } from "#agent/databases/engines/untrusted-paths.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { spareBytesOf } from "#shared/instances/disk-space-reserve.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";

const STAGE = "muster-backup";
/** Disk space that must stay free after a backup has been staged. */
const [STICKY, WRITABLE_BY_OTHERS] = [0o1000, 0o022];

export interface StagingSource {
  readonly managed: boolean;
  readonly workDir: string;
  /** The agent's own directory for this database. */
  readonly agentDir: string;
  readonly locate: Locate;
}

/**
 * Chooses a staging directory that the database cannot replace: beside its data if possible, because hard links work there. Rejects if a disk may be
 * too small, as an engine that fails to write its dump refuses all writes.
 */
export async function chooseStagingDirectory(
  { managed, workDir, agentDir }: StagingSource,
  bytes: number,
): Promise<WorkloadPath> {
  const root = managed || (await protectsAgentEntries(workDir)) ? workDir : agentDir;
  for (const directory of new Set([workDir, root])) await requireFreeSpace(directory, bytes);
  return new WorkloadPath(root).below(STAGE);
}

export async function requireFreeSpace(directory: string, bytes: number): Promise<void> {
  const missing = bytes - spareBytesOf(await readDiskSpace(directory));
  if (missing > 0)
    throw new Error(`${directory} needs another ${Math.ceil(missing / 2 ** 20)} MiB of free space`);
}

async function protectsAgentEntries(directory: string): Promise<boolean> {
  const found = await new WorkloadPath(directory).stat().catch(() => null);
  if (found === null || found.uid !== process.getuid?.()) return false;
  return (found.mode & STICKY) !== 0 || (found.mode & WRITABLE_BY_OTHERS) === 0;
}

/** Puts hard links or copies of a dump's files into a private directory, where the engine can neither delete nor replace them. */
export async function stageDump(
  stage: WorkloadPath,
  { directory, files }: EngineDump,
  locate: Locate,
): Promise<string> {
  await stage.makePrivate();
  for (const name of files) {
    const to = stage.below(name).text;
    await makeDirectory(dirname(to), 0o700);
    await (await locate(join(directory, name))).linkTo(to);
  }
  return stage.text;
}
