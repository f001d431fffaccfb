import type { Queries } from "#agent/api/ports.ts";
import type { FoundBackup } from "#agent/ports/database-backups.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { backupCovering, covers, logTargetOf, type Moment } from "#shared/databases/restore-moments.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { warningsAbout } from "#shared/lib/backup-choice.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import type { LogTarget } from "#shared/model/log-archive.ts";
import { databaseOf, databaseOfReplica } from "#shared/registry/queries/databases.ts";
import { standingOf } from "#shared/registry/queries/usable-backups.ts";

import { chooseFromAllHosts, listAllBackups, type Chosen } from "./backup-lookup.ts";

/** A backup to restore, and how far to replay the log that follows it. */
export type RestorePoint = Chosen<DatabaseBackup> & { readonly target: { readonly log?: LogTarget } };

/**
 * Finds what restores a backup by its id, or a named, possibly deleted, database. Without a moment, that is the time of
 * the backup, or the database's latest. Rejects with `not_found`, or with `change_refused` for a time that is not covered.
 */
export async function requireRestorePoint(
  queries: Queries,
  text: string,
  at?: Moment,
): Promise<RestorePoint> {
  const { registry } = queries;
  const set = [databaseOfReplica(registry, text), databaseOf(registry, text)].find(
    (one) => one?.isApplied,
  )?.id;
  // A replica keeps its name when its database is renamed.
  const subjects: ((backup: FoundBackup) => boolean)[] = [
    ({ replicaset }) => replicaset === (set ?? text),
    ({ settings, node }) => (settings?.name ?? node) === text,
    ({ node }) => node === text,
  ];
  const unarchived = set === undefined ? null : await archiveLatestWrites(queries, set, at);
  const newest = await chooseFromAllHosts(queries, queries.databaseBackups, text, subjects);
  if (ENGINES[newest.engine].hasDumps) {
    if (typeof at !== "number") return { ...newest, target: {} };
    const rule = `needs a continuous archive, which ${newest.engine} lacks; name a backup by its ID instead`;
    throw new AppError("bad_request", { field: "at", rule });
  }
  if (newest.id === text) return { ...newest, target: logTargetOf(newest, at) };
  if (typeof at !== "number") {
    const until = isoSeconds(epochMs(newest.span?.untilMs ?? newest.at));
    const missing = unarchived === null ? [] : [`the writes since ${until} are not archived: ${unarchived}`];
    return { ...newest, warnings: [...newest.warnings, ...missing], target: logTargetOf(newest, "latest") };
  }
  const { backups } = await listAllBackups(queries, queries.databaseBackups);
  const series = subjects.map((isOfSubject) => backups.filter(isOfSubject)).find((all) => all.length > 0);
  const backup = backupCovering(registry, series ?? [], at);
  const warnings = warningsAbout({ id: backup.id, ...standingOf(registry, backup) });
  return { ...backup, warnings, target: logTargetOf(backup, at) };
}

/** Has a database's primary store its log, if it has one and the moment may be in it. Returns why that has failed, or null. */
async function archiveLatestWrites(queries: Queries, set: string, at?: Moment): Promise<string | null> {
  const { registry, databaseBackups } = queries;
  const node = registry.masters.get(set)?.node ?? "";
  const peer = nodeLocationsOf(registry).get(node)?.peer;
  if (peer === undefined) return "the database has no primary";
  const { engine } = registry.members.get(peer)?.engines?.find(({ uuid }) => uuid === node) ?? {};
  if (engine === undefined || ENGINES[engine].hasDumps || databaseBackups === undefined) return null;
  if (typeof at === "number") {
    const stored = await databaseBackups.of([peer]);
    if (stored.some((one) => one.replicaset === set && (covers(one, at) || one.at > at))) return null;
  }
  return databaseBackups.flushLog(peer, node);
}
