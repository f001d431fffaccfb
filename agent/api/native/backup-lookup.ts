import type { Queries } from "#agent/api/ports.ts";
import type { BackupListing, Found } from "#agent/ports/backup-store.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { backupToRestore, standingOf } from "#shared/registry/queries/usable-backups.ts";
import { warningsAbout } from "#shared/lib/backup-choice.ts";
import { isVacant } from "#shared/registry/queries/rehearsal.ts";
import type { MemberId } from "#shared/lib/ids.ts";

export type HostsView = Pick<Queries, "registry" | "membership"> & {
  readonly agent: { readonly peer: MemberId };
};

/** Asks all hosts for the files that they keep. Returns those newest first, and the hosts that did not respond. */
export async function askAllHosts<T extends { readonly at: number }>(
  { registry, membership }: HostsView,
  ask: (peer: MemberId) => Promise<readonly T[] | null> | undefined,
) {
  const responses = await Promise.all(
    membersByUid(registry)
      .filter((member) => !isVacant(member))
      .map(async ({ peer, name: host }) => {
        const files = membership.isAlive(peer) ? await ask(peer) : null;
        return { peer, host, files };
      }),
  );
  return {
    found: responses
      .flatMap(({ files, ...holder }) => (files ?? []).map((one) => ({ ...one, ...holder })))
      .toSorted((a, b) => b.at - a.at),
    unreached: responses.filter(({ files }) => files === null).map(({ host }) => host),
  };
}

/** Lists backups and the unreachable hosts. Queries all hosts, since backups stay behind when their subject moves. */
export async function listAllBackups<M extends StoredBackup>(
  { registry, membership }: HostsView,
  listing: BackupListing<M> | undefined,
) {
  const queried = [...registry.members.keys()].filter((peer) => membership.isAlive(peer));
  const { backups = [], silent = [] } = (await listing?.survey(queried)) ?? {};
  const reported = new Set(queried).difference(new Set(silent));
  const unreached = membersByUid(registry).filter((one) => !reported.has(one.peer) && !isVacant(one));
  return { backups, unreached: unreached.map(({ name }) => name) };
}

/** A backup to restore, and what the operator should know about it. */
export type Chosen<M extends StoredBackup> = Found<M> & { readonly warnings: readonly string[] };

/**
 * Finds a backup by id, or else chooses one by `backupToRestore` for the first of the `subjects` that has any. Rejects
 * with `not_found`.
 */
export async function chooseFromAllHosts<M extends StoredBackup>(
  queries: Queries,
  listing: BackupListing<M> | undefined,
  text: string,
  subjects: readonly ((backup: Found<M>) => boolean)[] = [],
): Promise<Chosen<M>> {
  const { backups, unreached } = await listAllBackups(queries, listing);
  const named = backups.find(({ id }) => id === text);
  if (named !== undefined)
    return { ...named, warnings: warningsAbout({ id: text, ...standingOf(queries.registry, named) }) };
  const series = subjects.map((isOfSubject) => backups.filter(isOfSubject)).find((all) => all.length > 0);
  const { backup, warnings } = backupToRestore(queries.registry, series ?? []);
  if (backup !== undefined) return { ...backup, warnings };
  const notes = [
    ...warnings,
    ...(unreached.length === 0 ? [] : [`no response from ${formatNameList(unreached)}`]),
  ];
  throw new AppError("not_found", {
    what: `the backup ${text}${notes.length === 0 ? "" : ` (${notes.join("; ")})`}`,
  });
}

/** Rejects if a client chose the backup because it was authenticated, and it no longer is. */
export function requireStillAuthenticated(
  { id, authenticated }: Pick<StoredBackup, "id" | "authenticated">,
  isExpected = false,
): void {
  if (isExpected && authenticated !== true)
    throw new AppError("change_refused", {
      what: `restore ${id}`,
      reason: "it is not authenticated by the backup key",
    });
}

/** Returns the field of a started job's response that warns about its backup. */
export function warningsOf(backup: Pick<Chosen<StoredBackup>, "warnings"> | null): { warnings?: string[] } {
  return backup === null || backup.warnings.length === 0 ? {} : { warnings: [...backup.warnings] };
}

/** Like `listAllBackups`, but lists a bucket only once if all hosts that respond use one. */
export async function listStoredBackups<M extends StoredBackup>(
  queries: HostsView,
  listing: BackupListing<M> | undefined,
): ReturnType<typeof listAllBackups<M>> {
  const { registry, membership, agent } = queries;
  const alive = registry.members.keys().filter((peer) => membership.isAlive(peer));
  const isInBucket = alive.every((peer) => membership.view(peer).report?.backupStore?.place === "bucket");
  const own = isInBucket ? await listing?.survey([agent.peer]) : undefined;
  return own?.silent.length === 0
    ? { backups: own.backups, unreached: [] }
    : listAllBackups(queries, listing);
}

/** Finds a backup by its ID, and asks other hosts only if this one cannot read it. Rejects with `not_found`. */
export async function pickStoredBackup<M extends StoredBackup>(
  queries: Queries,
  listing: BackupListing<M> | undefined,
  id: string,
): Promise<Found<M>> {
  const own = await listing?.survey([queries.agent.peer]);
  return own?.backups.find((one) => one.id === id) ?? chooseFromAllHosts(queries, listing, id);
}
