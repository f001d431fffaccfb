import { access, constants, realpath, stat } from "node:fs/promises";
import { dirname, join } from "node:path";

import { BackupDirectory } from "#agent/lib/files/mount-checked-backup-directory.ts";
import { isUnder } from "#shared/lib/file-path-checks.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import type { Config } from "./config.ts";

// An administrator of the cluster is not root on its hosts. A path from the registry must therefore be one that root
// has prepared for the agent. Each check returns why a path is refused, or null.

const STICKY_BIT = 0o1000;

/**
 * A directory is either directly in `persistent_path`, or root has created it and made it writable for the agent.
 * Without `mayWrite`, the agent only reads it, and leaves no probe file there.
 */
export async function checkDirectory(
  path: string,
  { dataDir, paths, instances, engines }: Config,
  { mayWrite = true } = {},
): Promise<string | null> {
  const real = await resolved(path);
  const isOwn = dirname(path) === paths.persistent;
  const reserved = [
    instances.directory,
    join(paths.persistent, "backups"),
    paths.ephemeral,
    ...engines.map(({ workDir }) => workDir),
    ...(isOwn ? [] : [dataDir, "/run", "/var/cache"]),
  ];
  for (const other of reserved)
    if (isUnder(path, other) || isUnder(real, await resolved(other)) || isUnder(other, real))
      return `${path} overlaps with ${other}; choose another directory`;
  const found = await stat(path).catch(() => null);
  if (!isOwn && found?.isDirectory() !== true)
    return `${path} is not a directory; root must create it and make the agent's user its owner`;
  if (((found?.mode ?? 0) & STICKY_BIT) !== 0) return `${path} is a public temporary directory`;
  if (!mayWrite) return null;
  return new BackupDirectory({ path, dataDir }).checkWritable();
}

/** A file must be in one of the `directories` through which root hands files to the agent. */
export function checkFileLocation(
  path: string,
  { dataDir }: Config,
  directories: readonly string[],
): string | null {
  if (isUnder(path, dataDir)) return `${path} is in the agent's data directory`;
  return directories.includes(dirname(path)) ? null : `${path} is not in ${directories.join(" or ")}`;
}

export async function checkReadable(path: string): Promise<string | null> {
  try {
    await access(path, constants.R_OK);
    return (await stat(path)).isFile() ? null : `${path} is not a file`;
  } catch (error) {
    return `the agent cannot read ${path} (${errorCode(error)})`;
  }
}

function resolved(path: string): Promise<string> {
  return realpath(path).catch(() => path);
}
