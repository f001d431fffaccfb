import type { FastifyContextConfig } from "fastify";
import type { Static } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import type { FoundBackup } from "#agent/ports/database-backups.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import type { BackupList, DatabaseList, RestoreRequest } from "#shared/contract/databases.ts";
import { isSharded } from "#shared/databases/sharding/status-view.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";
import { authenticationOf, standingOf } from "#shared/registry/queries/usable-backups.ts";
import { mergeBackupStatuses } from "#shared/databases/backup-policy.ts";
import {
  backupJobSpec,
  exportJobSpec,
  type RestoreParams,
  reinitializeJobSpec,
  restoreJobSpec,
} from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { hasNoHost, nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { databaseJobSpec } from "#shared/databases/plans/plan-dispatch.ts";

import { READ_CLUSTER, WRITE, defineRoutes, OPERATE } from "./route-access.ts";
import { JOB_NOTE } from "./jobs.ts";
import type { ImageFiles } from "#agent/ports/images.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { BACKUPS_FEATURE } from "#shared/model/settings.ts";
import { chooseFromAllHosts, listAllBackups, requireStillAuthenticated } from "./backup-lookup.ts";
import { isSyncing } from "#shared/databases/ha/readiness.ts";
import { traitsOf, DEFAULT_ENGINE } from "#shared/model/engine-kinds.ts";
import { databaseOf, databaseOfReplica } from "#shared/registry/queries/databases.ts";
import { ENGINE_LOGIC } from "#shared/databases/engines/engine-logic.ts";
import { sqlImportJobSpec } from "./database-imports.ts";
import { logTargetOf, type Moment } from "#shared/databases/restore-moments.ts";
import { requireRestorePoint } from "./restore-moments.ts";
import { enginesByUuid } from "#shared/registry/queries/database-nodes.ts";

/** Route config for reads that include live data reported by hosts, which is not in the registry. */
const READ_LIVE: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["configVersions"], hasLiveData: true },
};

const READ_DATABASES: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["members", "configVersions"], hasLiveData: true },
};

/** Routes that list, reinitialize, back up and restore databases. */
export const databaseRoutes = defineRoutes("Databases", (route, deps) => {
  const { jobs, queries, imageFiles } = deps;

  route("POST /databases/:node/renew", OPERATE)
    .describe("renewDatabaseCopy", "Resync one replica from its primary")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { node } = request.params;
      const location = nodeLocationsOf(queries.registry).get(node);
      if (location === undefined) throw new AppError("not_found", { what: `the database ${node}` });
      const spec = reinitializeJobSpec(location.peer, { node, keeps: request.body?.keep_copy ?? true });
      const job = await jobs.submit(spec, writeContext(request));
      reply.code(202);
      return { job };
    });

  route("POST /databases/:node/backup", OPERATE)
    .describe("backUpDatabase", "Back up a database now")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const spec = await backupJobOnBestNode(queries, request.params.node);
      const job = await jobs.submit(spec, writeContext(request));
      reply.code(202);
      return { job };
    });

  route("POST /databases/:node/export", WRITE)
    .describe("exportDatabase", "Export a Redis as an RDB file, or a PostgreSQL as pg_dump's archive")
    .about(
      `The job's result has the \`checksum\` for \`GET /image-files/{checksum}\`, which serves the file for an hour. ${JOB_NOTE}`,
    )
    .handle(async (request, reply) => {
      const { peer, uuid: node } = await nodeToExport(queries, request.params.node);
      const job = await jobs.submit(exportJobSpec(peer, { node }), writeContext(request));
      reply.code(202);
      return { job };
    });

  route("POST /databases/:node/restore", WRITE)
    .describe("restoreDatabase", "Restore a database from a backup or a dump file")
    .about(`A file from pg_dump is loaded only into a database without tables. ${JOB_NOTE}`)
    .handle(async (request, reply) => {
      const { backup, file, at } = request.body;
      if (((backup ?? at) === undefined) === (file === undefined))
        throw new AppError("bad_request", {
          field: "backup",
          rule: "is required, unless file is given instead",
        });
      const spec =
        (await sqlImportJobSpec(deps, request.params.node, file)) ??
        (await databaseRestoreSpec(queries, imageFiles, request.params.node, request.body));
      const job = await jobs.submit(spec, writeContext(request));
      reply.code(202);
      return { job };
    });

  route("GET /databases", READ_DATABASES)
    .describe("listDatabases", "List the replicas of all databases")
    .handle(async () => {
      const { registry, engines } = queries;
      const statuses = await engines?.of(aliveDatabaseHosts(queries));
      return {
        databases: listDatabases(registry, statuses),
        late: overdueBackups(registry, statuses),
        ...(isSharded(registry) && { sharded: true as const }),
      };
    });

  route("GET /databases/backups", READ_LIVE)
    .describe("listDatabaseBackups", "List backups, newest first")
    .handle(async () => {
      const { registry, engines } = queries;
      const [{ backups, unreached }, statuses] = await Promise.all([
        listAllBackups(queries, queries.databaseBackups),
        engines?.of(aliveDatabaseHosts(queries)),
      ]);
      return {
        backups: backups.map((one) => toWire(registry, one)),
        late: overdueBackups(registry, statuses),
        not_reached: unreached,
      };
    });
});

type RestoreSource = Readonly<Static<typeof RestoreRequest>>;

/** Plans the restore of a database or of one of its nodes, on new replicas if it has none left. */
export function databaseRestoreSpec(
  queries: Queries,
  files: ImageFiles,
  text: string,
  source: RestoreSource,
): Promise<JobSpec> {
  const set = setOf(queries.registry, text);
  return set !== undefined && hasNoHost(set, nodeLocationsOf(queries.registry))
    ? restoreOnNewReplicas(queries, files, set, source)
    : restoreInPlace(queries, files, text, source);
}

async function restoreInPlace(
  queries: Queries,
  files: ImageFiles,
  text: string,
  { backup, file, authenticated, at }: RestoreSource,
): Promise<JobSpec> {
  const { registry } = queries;
  const node = resolvePrimary(queries, text);
  const peer = activeSetReplicas(registry, node).find(({ uuid }) => uuid === node)?.peer;
  const set = setOf(registry, node);
  if (peer === undefined || set === undefined)
    throw new AppError("not_found", { what: `a replica set with the database ${node}` });
  const { failedAt = null, name } = registry.members.get(peer) ?? {};
  if (failedAt !== null && !queries.membership.isAlive(peer))
    throw new AppError("change_refused", {
      what: "restore the database",
      reason: `its replica is on ${name}, which is down; start, replace or remove that host first`,
    });
  const find = () =>
    backup === undefined || typeof at === "number"
      ? requireRestorePoint(queries, backup ?? set.uuid, at)
      : storedBackup(queries, backup, peer, authenticated);
  const data = await (file === undefined
    ? find().then((found) => backupSource(found, authenticated, at))
    : uploadedDump(queries, files, file));
  return restoreJobSpec(peer, set.uuid, { node, ...data });
}

async function restoreOnNewReplicas(
  queries: Queries,
  files: ImageFiles,
  { uuid: replicaset, name = replicaset, nodes, copies: replicaCount = nodes.length }: ReplicaSet,
  { backup, file, authenticated, at }: RestoreSource,
): Promise<JobSpec> {
  const found = file === undefined ? await requireRestorePoint(queries, backup ?? replicaset, at) : null;
  const data =
    found === null ? await uploadedDump(queries, files, file ?? "") : backupSource(found, authenticated, at);
  const uuids = Array.from({ length: replicaCount }, () => crypto.randomUUID());
  const replicas = { engine: found?.engine ?? DEFAULT_ENGINE, uuids };
  return databaseJobSpec({ what: "restore_database", replicaset, ...data, replicas }, name);
}

/** Finds a backup for a restore on `peer`. One on another host is transferred over the mesh. */
async function storedBackup(
  queries: Queries,
  backup: string,
  peer: MemberId,
  mustBeAuthenticated = false,
): Promise<FoundBackup> {
  const local = (await queries.databaseBackups?.of([peer]))?.find(({ id }) => id === backup);
  // Another host may have the key that authenticates the backup.
  if (local !== undefined && (local.authenticated === true || !mustBeAuthenticated)) return local;
  return chooseFromAllHosts(queries, queries.databaseBackups, backup);
}

function backupSource(
  found: FoundBackup,
  mustBeAuthenticated?: boolean,
  at?: Moment,
): Omit<RestoreParams, "node"> {
  requireStillAuthenticated(found, mustBeAuthenticated);
  return { backup: found.id, from: found.peer, ...authenticationOf(found), ...logTargetOf(found, at) };
}

/** Describes an uploaded RDB file for a restore. Rejects with `not_found` if no host has it. */
export async function uploadedDump(
  { agent }: Queries,
  files: ImageFiles,
  checksum: string,
): Promise<Omit<RestoreParams, "node">> {
  if (!(await files.exists(checksum)))
    throw new AppError("not_found", { what: `the uploaded file ${checksum}` });
  return { backup: "the uploaded file", from: agent.peer, dump: { checksum } };
}

export async function backupJobOnBestNode(queries: Queries, node: string): Promise<JobSpec> {
  const { registry } = queries;
  // Only the primary can back up a continuous archive.
  const primary = registry.masters.get(setOf(registry, node)?.uuid ?? "")?.node;
  const archiver = activeSetReplicas(registry, node).find(
    ({ uuid }) => uuid === primary && traitsOf(enginesByUuid(registry).get(uuid))?.hasDumps === false,
  );
  const { peer, uuid } = archiver ?? (await bestNodeToDump(queries, node));
  return backupJobSpec(peer, uuid);
}

/** An SQL dump is taken on the primary. */
async function nodeToExport(queries: Queries, text: string) {
  const { registry } = queries;
  const { engine, lastPrimary } = databaseOfReplica(registry, text) ?? databaseOf(registry, text) ?? {};
  const primary = activeSetReplicas(registry, text).find(({ uuid }) => uuid === lastPrimary);
  return (engine && ENGINE_LOGIC[engine].sqlDumps && primary) ?? bestNodeToDump(queries, text);
}

/** Chooses a healthy replica of a node's set, or else the primary, on a host that takes backups if possible. Rejects with `not_found`. */
async function bestNodeToDump({ registry, engines, membership }: Queries, node: string) {
  const replicas = activeSetReplicas(registry, node);
  const statuses = await engines?.of(replicas.map(({ peer }) => peer));
  const rankOf = ({ peer, uuid }: (typeof replicas)[number]): number => {
    const status = statuses?.get(peer)?.find((one) => one.uuid === uuid);
    if (status === undefined || status.report === null) return 4;
    if (membership.view(peer).report?.settings?.disabled?.includes(BACKUPS_FEATURE) === true) return 2;
    return status.error === null && !isSyncing(status.report) ? Number(status.report.takesWrites) : 3;
  };
  const [best] = replicas.toSorted((a, b) => rankOf(a) - rankOf(b));
  if (best === undefined)
    throw new AppError("not_found", { what: `a replica set with the database ${node}` });
  return best;
}

function setOf(registry: Queries["registry"], text: string) {
  const found = [databaseOfReplica(registry, text), databaseOf(registry, text)];
  return found.find((database) => database?.isApplied)?.record;
}

/** Resolves a replica set's name or UUID to its primary, or to another node if that has no host. Other input is returned unchanged. */
function resolvePrimary({ registry, membership }: Queries, text: string): string {
  const set = setOf(registry, text);
  if (set === undefined || set.nodes.some(({ uuid }) => uuid === text)) return text;
  const primary = registry.masters.get(set.uuid)?.node ?? set.master;
  const placed = activeSetReplicas(registry, text);
  if (placed.some(({ uuid }) => uuid === primary)) return primary;
  return (placed.find(({ peer }) => membership.isAlive(peer)) ?? placed[0])?.uuid ?? primary;
}

function activeSetReplicas(registry: Queries["registry"], node: string) {
  const locations = nodeLocationsOf(registry);
  return (setOf(registry, node)?.nodes ?? []).flatMap(({ uuid, off }) => {
    const peer = locations.get(uuid)?.peer;
    return off || peer === undefined ? [] : [{ uuid, peer }];
  });
}

function toWire(registry: Queries["registry"], found: FoundBackup): BackupList["backups"][number] {
  const { id, replicaset, engine, engineVersion, node, host, at, position, bytes, sha256, checked, peer } =
    found;
  const called = setOf(registry, replicaset)?.name ?? null;
  const what = {
    id,
    replicaset,
    called,
    engine,
    engine_version: engineVersion,
    node,
    host,
    at_ms: at,
    position,
  };
  return {
    ...what,
    ...(found.span && { until_ms: found.span.untilMs }),
    bytes,
    sha256,
    checked,
    found_at: nameOf(registry, peer),
    ...standingOf(registry, found),
  };
}

function aliveDatabaseHosts({ registry, membership }: Queries): readonly MemberId[] {
  const hosts = [...registry.members.values()].filter(({ engines = [] }) => engines.length > 0);
  return hosts.map(({ peer }) => peer).filter((peer) => membership.isAlive(peer));
}

type StatusesByHost = ReadonlyMap<MemberId, readonly EngineStatus[]>;

function listDatabases(
  registry: Queries["registry"],
  statuses: StatusesByHost = new Map(),
): DatabaseList["databases"] {
  const sets = appliedConfiguration(registry)?.replicaSets ?? [];
  return membersByUid(registry).flatMap(({ peer, name: host, engines = [] }) =>
    engines.map(({ uuid, name, engine }) => {
      const set = sets.find(({ nodes }) => nodes.some((node) => node.uuid === uuid));
      const { report = null, error = null } = statuses.get(peer)?.find((one) => one.uuid === uuid) ?? {};
      return {
        uuid,
        name,
        host,
        engine,
        replicaset: set?.uuid ?? null,
        called: set?.name ?? null,
        version: report?.version ?? null,
        takes_writes: report?.takesWrites ?? null,
        data_bytes: report?.dataBytes ?? null,
        error,
        warning: report?.warning ?? null,
      };
    }),
  );
}

function overdueBackups(
  registry: Queries["registry"],
  statuses: StatusesByHost = new Map(),
): BackupList["late"] {
  const reported = new Map([...statuses.values()].flat().map((status) => [status.uuid, status.backup]));
  const applied = appliedConfiguration(registry);
  return (applied?.replicaSets ?? []).flatMap(({ uuid: replicaset, name, nodes }) => {
    const backups = mergeBackupStatuses(nodes.flatMap(({ uuid }) => reported.get(uuid) ?? []));
    if (backups?.isAlarm !== true) return [];
    const names = nodes.map(({ uuid }) => applied?.nodes.find((node) => node.uuid === uuid)?.name ?? uuid);
    return [
      {
        replicaset,
        ...(name !== undefined && { name }),
        nodes: names,
        newest_ms: backups.newestMs,
        error: backups.error,
      },
    ];
  });
}
