import type { Backups } from "#agent/ports/registry-backup.ts";
import type { Log } from "#agent/ports/log.ts";
import type { LocalRegistryCopy } from "#agent/ports/registry.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { Split } from "#shared/cluster/bootstrap/split-brain.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { changesSince, type RecentChanges } from "#shared/registry/queries/recent-changes.ts";

export interface Participation {
  /** The cluster identity, or null if this host is not in a cluster. */
  readonly identity: ClusterIdentity | null;
  /** Reads this host's copy of the registry from disk. */
  copy(): Promise<LocalRegistryCopy | null>;
  /** Stops consensus at once. The data on the disk stays. */
  stop(): Promise<void>;
  /** Restarts consensus from the data on disk. */
  resume(cluster: ClusterIdentity): Promise<void>;
}

interface StopAndBackUpDeps {
  readonly participation: Participation;
  readonly backups: Pick<Backups, "save">;
}

export interface YieldDeps extends StopAndBackUpDeps {
  readonly log: Log;
}

export interface HostYieldResult {
  /** Path of the backup of the host's registry. */
  readonly backup: string;
  /** Changes on this host that the other side of the split lacks, or null if unknown. */
  readonly onlyHere: RecentChanges | null;
  /** Message for operators: why the host left, how to rejoin, and what the backup contains. */
  readonly reason: string;
}

/**
 * Stops participating in favor of another cluster incarnation and backs up the registry. The data stays on disk until
 * the caller makes the host `idle`. If the backup fails, resumes participation and rejects.
 */
export async function yieldToIncarnation(deps: YieldDeps, other: Split): Promise<HostYieldResult> {
  const { identity, held, path } = await stopAndBackUp(deps);
  const onlyHere = other.partedAt === null ? null : changesSince(held.state, other.partedAt);
  const fields = { own: identity.incarnation, incarnation: other.incarnation, backup: path, onlyHere };
  deps.log.warn(fields, "this host is yielding to another incarnation of its cluster");
  return { backup: path, onlyHere, reason: reasonFor(identity, other, { path, onlyHere }) };
}

/** Stops participating in the cluster and backs up the registry. If the backup fails, resumes and rejects. */
export async function stopAndBackUp({ participation, backups }: StopAndBackUpDeps): Promise<{
  readonly identity: ClusterIdentity;
  readonly held: LocalRegistryCopy;
  readonly path: string;
}> {
  const { identity } = participation;
  if (identity === null) throw new AppError("not_in_cluster", {});
  await participation.stop();
  try {
    const held = await participation.copy();
    if (held === null) throw new AppError("not_in_cluster", {});
    const { path } = await backups.save(held.state, held.identity);
    return { identity, held, path };
  } catch (error) {
    await participation.resume(identity);
    throw error;
  }
}

function reasonFor(
  { uid, incarnation: own }: ClusterIdentity,
  { incarnation }: Split,
  { path, onlyHere }: { readonly path: string; readonly onlyHere: RecentChanges | null },
): string {
  const gaveWay = incarnation < own ? "to the original cluster" : "to another recovery of the same cluster";
  const why =
    incarnation > own
      ? "the cluster was recovered without this host"
      : `the recovered cluster yielded ${gaveWay}`;
  const back = `to rejoin, run \`muster join HOST --uid ${uid}\` (in the API, set node.identity.uid to ${uid})`;
  const lacking = onlyHere?.entries ?? 0;
  const what =
    lacking === 0
      ? "this host's copy of the registry is"
      : `${lacking} log entries that the cluster lacks are`;
  return `${why} (incarnation ${incarnation}); ${back}; ${what} in the backup ${path}`;
}
