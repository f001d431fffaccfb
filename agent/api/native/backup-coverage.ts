import { writeContext } from "#agent/api/http/caller-context.ts";
import type { Queries } from "#agent/api/ports.ts";
import type { Found } from "#agent/ports/backup-store.ts";
import type { BackupCoverage, CoveredData } from "#shared/contract/backup-coverage.ts";
import { lockOf as databaseLockOf } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { lockOf as instanceLockOf } from "#shared/instances/job-steps.ts";
import { restoreInstance } from "#shared/instances/restore-plans.ts";
import { lostDatabases, lostInstances, lostVolumes } from "#shared/issues/lost-data.ts";
import {
  backupIntervalOfSet,
  storedDatabases,
  storedDisks,
  storedVolumes,
} from "#shared/issues/stored-data.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import { jobSpecOf } from "#shared/jobs/operation-plan.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { disksOfBackup } from "#shared/instances/saved-disks.ts";
import { withoutVolumes } from "#shared/registry/queries/instance-volumes.ts";
import type { InstanceBackup } from "#shared/model/instance-backups.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import { isOwnBackup } from "#shared/registry/queries/backup-ids.ts";
import { backupToRestore } from "#shared/registry/queries/usable-backups.ts";
import type { BackupChoice } from "#shared/lib/backup-choice.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { listStoredBackups, pickStoredBackup, requireStillAuthenticated } from "./backup-lookup.ts";
import { databaseRestoreSpec } from "./database-list-and-backups.ts";
import { requireInstance } from "./instances.ts";
import { JOB_NOTE } from "./jobs.ts";
import type { NativeDeps } from "./native-deps.ts";
import { defineRoutes, READ_CLUSTER, WRITE } from "./route-access.ts";
import { volumeRestore } from "./volume-backups.ts";
import type { NamedVolume } from "#shared/registry/queries/volumes.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";
import { restorableSpans } from "#shared/databases/restore-moments.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";

const BARRIER_MS_MAX = 10_000;

/** Routes that show the newest backup of all data, and restore the data that was lost. */
export const backupCoverageRoutes = defineRoutes("Cluster", (route, deps) => {
  route("GET /backup-coverage", READ_CLUSTER)
    .describe("listBackupCoverage", "List every database, volume and disk with its newest backup")
    .handle(() => coverageOf(deps));

  route("POST /lost-data/:uuid/restore", WRITE)
    .describe(
      "restoreLostData",
      "Restore a database, a named volume or an instance, only if its data is lost",
    )
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { uuid } = request.params;
      requireLost(deps.queries, uuid);
      const spec = await restoreSpecOf(deps, uuid, request.body);
      // Someone else may have restored the data while the backups were listed.
      await deps.registry.readBarrier({ timeoutMs: BARRIER_MS_MAX });
      requireLost(deps.queries, uuid);
      const job = await deps.jobs.submit(spec, writeContext(request));
      reply.code(202);
      return { job };
    });
});

async function restoreSpecOf(
  deps: NativeDeps,
  uuid: string,
  source: { readonly backup: string; readonly authenticated?: boolean },
): Promise<JobSpec> {
  const { queries } = deps;
  const volume = queries.registry.volumes.get(uuid);
  if (volume === undefined && !queries.registry.instances.has(uuid))
    return databaseRestoreSpec(queries, deps.imageFiles, uuid, { ...source, at: "latest" });
  const backup = await pickStoredBackup(queries, deps.instanceBackups, source.backup);
  requireStillAuthenticated(backup, source.authenticated);
  if (volume !== undefined) return jobSpecOf([volumeRestore(volume as NamedVolume, backup)]);
  const instance = requireInstance(queries, uuid);
  const params = { instance_name: instance.name, backup: backup.id };
  return jobSpecOf([{ name: "INSTANCE_RESTORE", params, ...restoreInstance(queries, instance, backup) }]);
}

function requireLost(queries: Queries, uuid: string): void {
  const { registry } = queries;
  const found = registry.instances.get(uuid) ?? registry.volumes.get(uuid) ?? databaseOf(registry, uuid);
  if (found?.name === undefined)
    throw new AppError("not_found", { what: `the database, volume or instance ${uuid}` });
  const what = `restore ${found.name}`;
  const job = restoreJobsOf(queries)(uuid);
  if (job !== null) throw new AppError("change_refused", { what, reason: `job ${job} is restoring it` });
  if (!lostUuidsOf(queries).has(uuid))
    throw new AppError("change_refused", { what, reason: "its data is not lost" });
}

function lostUuidsOf(queries: Queries): ReadonlySet<string> {
  const view = { registry: queries.registry, membership: queries.membership, consensus: queries.status() };
  return new Set([
    ...[...lostDatabases(view), ...lostInstances(view)].map(({ uuid }) => uuid),
    ...lostVolumes(view).map(({ id }) => id),
  ]);
}

/** Returns a function that finds the unfinished restore of a database, a volume or an instance. */
function restoreJobsOf({ registry }: Queries): (uuid: string) => number | null {
  const restores = liveJobs(registry).filter(({ ops }) => ops.some(({ name }) => name.includes("RESTORE")));
  const byLock = new Map(
    restores.flatMap(({ id, locks }) => locks.map(({ object }) => [object, id] as const)),
  );
  return (uuid) => byLock.get(databaseLockOf(uuid).object) ?? byLock.get(instanceLockOf(uuid).object) ?? null;
}

async function coverageOf({ queries, instanceBackups, clock }: NativeDeps): Promise<BackupCoverage> {
  const [ofDatabases, ofInstances] = await Promise.all([
    listStoredBackups(queries, queries.databaseBackups),
    listStoredBackups(queries, instanceBackups),
  ]);
  const { registry, membership } = queries;
  const isOwn = (backup: Found<StoredBackup>): boolean => isOwnBackup(registry, backup);
  const byDatabase = Map.groupBy(ofDatabases.backups.filter(isOwn), ({ replicaset }) => replicaset);
  const byInstance = Map.groupBy(ofInstances.backups.filter(isOwn), ({ instance }) => instance);
  const [lost, restoreJobOf] = [lostUuidsOf(queries), restoreJobsOf(queries)];
  const storeOf = (peer: MemberId) => membership.view(peer).report?.backupStore;
  const common = (
    {
      name,
      uuid,
      hosts,
    }: { readonly name: string; readonly uuid: string; readonly hosts: readonly MemberId[] },
    { backup: newest, warnings }: BackupChoice<Found<StoredBackup> & Pick<DatabaseBackup, "span">>,
  ): Pick<CoveredData, "name" | "uuid" | "state" | "restore_job" | "newest" | "warnings"> => {
    const isUnreachable = hosts.length > 0 && !hosts.some((peer) => membership.isAlive(peer));
    return {
      name,
      uuid,
      state: lost.has(uuid) ? "lost" : isUnreachable ? "unreachable" : "present",
      restore_job: restoreJobOf(uuid),
      warnings: [...warnings],
      newest:
        newest === undefined
          ? null
          : {
              id: newest.id,
              at_ms: newest.at,
              age_ms: Math.max(0, Math.round(clock.now() - (newest.span?.untilMs ?? newest.at))),
              bytes: newest.bytes,
              ...(newest.authenticated !== undefined && { authenticated: newest.authenticated }),
              place: storeOf(newest.peer)?.place ?? null,
              found_at: nameOf(registry, newest.peer),
            },
    };
  };
  const databases = storedDatabases(registry).map((database): CoveredData => {
    const { set, hosts, uuid } = database;
    const choice = backupToRestore(registry, byDatabase.get(uuid) ?? []);
    const spans = restorableSpans(registry, byDatabase.get(uuid) ?? []);
    return {
      kind: "database",
      ...(spans.length > 0 && {
        spans: spans.map((one) => ({ from_ms: one.fromMs, until_ms: one.untilMs })),
      }),
      ...common(database, choice),
      group: null,
      disks: [],
      needs_backup: set.backupIntervalH !== 0,
      interval_h: backupIntervalOfSet(queries, set, [...hosts, queries.agent.peer]),
    };
  });
  const volumes = storedVolumes(registry).map((stored): CoveredData => ({
    kind: "volume",
    ...common(stored, backupToRestore(registry, byInstance.get(stored.uuid) ?? [])),
    group: null,
    disks: [],
    needs_backup: stored.intervalH !== 0,
    interval_h: stored.intervalH || null,
  }));
  const instances = storedDisks(registry).map((stored): CoveredData => {
    const { instance, group, uuid, intervalH } = stored;
    const choice = backupToRestore(registry, byInstance.get(uuid) ?? []);
    return {
      kind: "instance",
      ...common(stored, choice),
      group: group?.name ?? null,
      disks: disksOf(instance, choice.backup),
      needs_backup: intervalH !== 0,
      interval_h: intervalH || null,
    };
  });
  const unreached = new Set([...ofDatabases.unreached, ...ofInstances.unreached]);
  return { data: [...databases, ...volumes, ...instances], not_reached: [...unreached] };
}

function disksOf({ disks }: Instance, backup: Found<InstanceBackup> | undefined): CoveredData["disks"] {
  const saved = backup === undefined ? [] : disksOfBackup(backup).disks;
  return disks.map(({ name, mount }, index) =>
    mount === undefined
      ? { kind: "disk", name: name ?? String(index), in_backup: index < withoutVolumes(saved).length }
      : { kind: "volume", name: mount, in_backup: saved.some((one) => one.mount === mount) },
  );
}
