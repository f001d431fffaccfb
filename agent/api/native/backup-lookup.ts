import type { Queries } from "#agent/api/ports.ts";
import type { BackupListing, Found } from "#agent/ports/backup-store.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";

/** Lists backups and the unreachable hosts. Queries all hosts, since backups stay behind when their subject moves. */
export async function listAllBackups<M extends StoredBackup>(
  { registry, membership }: Queries,
  listing: BackupListing<M> | undefined,
) {
  const queried = [...registry.members.keys()].filter((peer) => membership.isAlive(peer));
  const { backups = [], silent = [] } = (await listing?.survey(queried)) ?? {};
  const reported = new Set(queried).difference(new Set(silent));
  const unreached = membersByUid(registry).filter(({ peer }) => !reported.has(peer));
  return { backups, unreached: unreached.map(({ name }) => name) };
}

/** Selects a backup from all hosts. The `not_found` error lists unreachable hosts, which may have it. */
export async function pickBackup<M extends StoredBackup>(
  queries: Queries,
  listing: BackupListing<M> | undefined,
  text: string,
  pick: (newestFirst: readonly Found<M>[]) => Found<M> | undefined,
): Promise<Found<M>> {
  const { backups, unreached } = await listAllBackups(queries, listing);
  const found = pick(backups);
  if (found !== undefined) return found;
  const suffix = unreached.length === 0 ? "" : ` (no response from ${formatNameList(unreached)})`;
  throw new AppError("not_found", { what: `the backup ${text}${suffix}` });
}
