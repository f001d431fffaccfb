import type { Static } from "typebox";

import { writeContext } from "#agent/api/http/caller-context.ts";
import type { Queries } from "#agent/api/ports.ts";
import type { FoundBackup } from "#agent/ports/database-backups.ts";
import type { NewDatabase } from "#shared/contract/databases.ts";
import { parseSourceUrl } from "#shared/databases/connection-url.ts";
import { requireLevelForLocale } from "#shared/databases/level-6/locale-support.ts";
import { createFromBackup } from "#shared/databases/plans/create-from-backup.ts";
import { databaseJobSpec } from "#shared/databases/plans/plan-dispatch.ts";
import { portFieldsOf } from "#shared/databases/plans/port-allocation.ts";
import { initialDurabilityOf, initialReplicasOf } from "#shared/databases/plans/creation-defaults.ts";
import type { SetSpec } from "#shared/databases/plans/provision-replica-set.ts";
import { durabilityKeptBy } from "#shared/databases/settings-recorded-in-backups.ts";
import { withOptions } from "#shared/registry/reducers/database-patch.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { DEFAULT_ENGINE, DEFAULT_SHARDING_ENGINE, ENGINES, EngineKind } from "#shared/model/engine-kinds.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";

import { warningsOf } from "./backup-lookup.ts";
import { uploadedDump } from "./database-list-and-backups.ts";
import { jobStarter } from "./database-lookup.ts";
import { requireStorageFields } from "./database-replica-sets.ts";
import { JOB_NOTE } from "./jobs.ts";
import { defineRoutes, WRITE } from "./route-access.ts";
import { shardingFieldsIn } from "#shared/model/sharding.ts";
import { databaseOf } from "#shared/registry/queries/databases.ts";
import { isClaimed } from "#shared/registry/queries/database-claims.ts";
import { splitStorage } from "#shared/model/storage-fields.ts";
import { sqlImportOf } from "./database-imports.ts";
import { requireRestorePoint } from "./restore-moments.ts";

const MIB = 2 ** 20;

type Body = Static<typeof NewDatabase>;

export const databaseCreationRoutes = defineRoutes("Databases", (route, deps) => {
  const { queries, imageFiles } = deps;
  const startJob = jobStarter(deps);

  route("POST /databases", WRITE)
    .describe("createDatabase", "Create a database on hosts that the cluster chooses")
    .about(`To start with existing data, set \`from\` or \`from_file\`. ${JOB_NOTE}`)
    .handle(async (request, reply) => {
      const { body } = request;
      const { name, from, from_file: checksum, password } = body;
      const sql = await sqlImportOf(deps, body);
      const source = from === undefined || sql !== null ? null : parseSourceUrl(from, body.from_password);
      const importsRdb = sql === null && (source !== null || checksum !== undefined);
      if (from !== undefined && body.sharding === "shard")
        throw invalid(
          "sharding",
          "cannot be combined with from, because the backup's buckets could be doubled; restore it first, then change its role",
        );
      if (from !== undefined && checksum !== undefined)
        throw invalid("from_file", "cannot be combined with from");
      const backup =
        from === undefined || (source ?? sql) !== null
          ? null
          : await requireRestorePoint(queries, from, body.at);
      if (backup === null && body.at !== undefined)
        throw invalid("at", "needs from, with a database or a backup");
      const base = setSpecOf(queries, { ...body, ...(sql && { engine: sql.engine }) }, backup);
      requireLevelForLocale(queries.registry, base);
      if (importsRdb && !ENGINES[base.engine].hasRdbFormat)
        throw invalid("engine", "must be redis for data from a Redis");
      const encrypt = (login: string, id = "") =>
        queries.logins.encrypt(login, id, writeContext(request).signal);
      const login =
        source?.login && (await encrypt(`${source.login.name}:${source.login.password}`, base.replicaset));
      const set = {
        ...base,
        ...(password !== undefined && { user: await encrypt(`${name}:${password}`, base.copies[0]) }),
        ...(source !== null && { source: { address: source.address, ...(login && { login }) } }),
      };
      if (backup !== null) {
        const started = await startJob(request, reply, createFromBackup(queries.registry, set, backup));
        return { ...started, ...warningsOf(backup) };
      }
      if (sql !== null) {
        const load = { replicaset: set.replicaset, source: sql.source };
        return startJob(
          request,
          reply,
          databaseJobSpec({ what: "create_database", set, import: load }, name),
        );
      }
      const dump = checksum === undefined ? null : await uploadedDump(queries, imageFiles, checksum);
      const restore = dump && { restore: { replicaset: set.replicaset, ...dump } };
      return startJob(request, reply, databaseJobSpec({ what: "create_database", set, ...restore }, name));
    });
});

/** Builds the spec of a new replica set, with a backup's settings as defaults. Throws `bad_request`. */
function setSpecOf(queries: Queries, body: Body, backup: FoundBackup | null): SetSpec {
  const { registry, membership } = queries;
  const saved = backup?.settings;
  const { name, memory_mb: size, port = null, options, tls = saved?.tls ?? "off" } = body;
  const desired = (
    body.engine ??
    backup?.engine ??
    ((body.sharding ?? "none") === "none" ? DEFAULT_ENGINE : DEFAULT_SHARDING_ENGINE)
  ).toLowerCase();
  const engine = EngineKind.enum.find(
    (kind) => kind === desired || Object.hasOwn(ENGINES[kind].forks, desired),
  );
  if (engine === undefined) throw invalid("engine", `must be one of ${EngineKind.enum.join(", ")}`);
  if (desired !== engine) requireFork(queries, engine, desired);
  if (isClaimed(registry, name) || databaseOf(registry, name) !== undefined)
    throw invalid("name", "is already used by another replica set");
  const alive = membersByUid(registry).filter(({ peer }) => membership.isAlive(peer)).length;
  const { count, ...growth } = initialReplicasOf(
    body.replicas,
    saved === undefined ? registry.members.size : alive,
    saved?.growsTo ?? saved?.copies,
  );
  const named = body.durability ?? (backup === null ? undefined : durabilityKeptBy(backup));
  return {
    replicaset: crypto.randomUUID(),
    name,
    engine,
    ...initialDurabilityOf(named, withOptions(saved?.options ?? {}, options ?? {})),
    ...growth,
    memory: size === undefined ? null : size * MIB,
    ...splitStorage(engine, saved?.options ?? {}).storage,
    ...requireStorageFields(engine, body, body.version),
    ...portFieldsOf(port),
    copies: Array.from({ length: count }, () => crypto.randomUUID()),
    ...(options !== undefined && { options }),
    ...(tls !== "off" && { tls }),
    ...shardingFieldsIn(body),
  };
}

/** Throws `bad_request` if any host would run the original, which hosts prefer. One that uses a fork reports both names. */
function requireFork({ registry, membership }: Queries, engine: EngineKind, fork: string): void {
  const others = membersByUid(registry).filter(({ peer }) => {
    const { engines = [] } = membership.view(peer).report ?? {};
    return engines.includes(engine) && !engines.includes(fork);
  });
  if (others.length === 0) return;
  const names = others.map(({ name }) => name).join(", ");
  const { programs, package: original } = ENGINES[engine];
  throw invalid(
    "engine",
    `cannot be ${fork}: ${names} would run ${programs[0]} instead; uninstall ${original} there first`,
  );
}

function invalid(field: string, rule: string): AppError {
  return new AppError("bad_request", { field, rule });
}
