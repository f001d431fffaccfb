import { isAbsolute, join } from "node:path";

import type { Backups } from "#agent/ports/registry-backup.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import type { CopyInfo } from "#shared/cluster/bootstrap/recovery-planning.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { RegistryState } from "#shared/registry/state.ts";

interface RecoveryFile {
  readonly info: CopyInfo;
  readonly state: RegistryState;
}

/**
 * Reads the backup named in the request. A relative path is tried first in the request's storage directories, where a
 * fresh host has the old storage mounted. Rejects like `Backups.read`.
 */
export async function readRecoveryFile(
  backups: Backups,
  filename: string,
  { paths }: Pick<BootstrapRequest, "paths">,
): Promise<RecoveryFile> {
  return describeBackup(await readFirst(backups, filename, paths));
}

export function describeBackup({ head, path, state }: Awaited<ReturnType<Backups["read"]>>): RecoveryFile {
  if (state.cluster === null || state.cluster.id !== head.cluster_id) {
    const rule = `${path} does not contain the cluster named in its header`;
    throw new AppError("config_error", { field: "recovery_filename", rule });
  }
  const info: CopyInfo = {
    source: "file",
    where: path,
    peer: null,
    clusterId: state.cluster.id,
    clusterName: state.cluster.name,
    incarnation: head.incarnation,
    term: state.term,
    index: state.index,
    at: state.at,
    ageMs: null,
  };
  return { info, state };
}

async function readFirst(
  backups: Backups,
  filename: string,
  { persistent, ephemeral }: BootstrapRequest["paths"],
): ReturnType<Backups["read"]> {
  const chosen = [persistent, ephemeral].filter((directory) => directory !== undefined);
  for (const directory of isAbsolute(filename) ? [] : chosen) {
    try {
      return await backups.read(join(directory, filename));
    } catch (error) {
      if (!isKind(error, "path_error")) throw error;
    }
  }
  return backups.read(filename);
}
