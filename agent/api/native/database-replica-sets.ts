import type { FastifyContextConfig } from "fastify";
import type { Type } from "typebox";

import { described, Flag } from "#agent/api/openapi/operation.ts";
import type { DatabaseChange } from "#shared/contract/databases.ts";
import { databaseJobSpec, orderStep } from "#shared/databases/plans/plan-dispatch.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { restoreMaskedSecrets } from "#shared/lib/mask-secrets.ts";

import { databaseView } from "./database-view.ts";
import { backupJobOnBestNode } from "./database-list-and-backups.ts";
import { requireForcible } from "./forced-promotion.ts";
import { READ_CLUSTER, WRITE, defineRoutes, OPERATE } from "./route-access.ts";
import { JOB_NOTE } from "./jobs.ts";
import { jobStarter, requireDatabase } from "./database-lookup.ts";
import { DEFAULT_ENGINE, type EngineKind } from "#shared/model/engine-kinds.ts";
import { refusedFieldOf, storageFieldsIn, type StorageFields } from "#shared/model/storage-fields.ts";

const MIB = 2 ** 20;

/** A replica set's response has live data: host liveness is not in the registry. */
const READ_SET: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["replicaSets", "nodes", "configVersions", "masters", "members"], hasLiveData: true },
};

/** Routes that manage whole replica sets and return their connection details. */
export const databaseSetRoutes = defineRoutes("Databases", (route, deps, app) => {
  const { queries, clock } = deps;
  const startJob = jobStarter(deps);

  route("POST /databases/sets/:set/scale", OPERATE)
    .describe("scaleDatabase", "Change the number of replicas")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { id: replicaset, name } = requireDatabase(queries, request.params.set);
      const { replicas: count } = request.body;
      const uuids = Array.from({ length: count }, () => crypto.randomUUID());
      const order = { what: "scale_database", replicaset, count, uuids } as const;
      return startJob(request, reply, databaseJobSpec(order, name));
    });

  route("POST /databases/sets/:set/switch", OPERATE)
    .describe("switchDatabase", "Switch the primary over to another replica")
    .about(
      `Promotes the replica on the host \`to\`, or by default the best candidate. With \`force\`, the replica is promoted even if it is behind, and the writes it has not received are lost. ${JOB_NOTE}`,
    )
    .handle(async (request, reply) => {
      const database = requireDatabase(queries, request.params.set);
      const { id: replicaset, name } = database;
      const { force, to } = request.body ?? {};
      if (force === true && to !== undefined) await requireForcible(deps, database, to);
      const order = { what: "switch_database", replicaset, ...request.body } as const;
      return startJob(request, reply, databaseJobSpec(order, name));
    });

  route("POST /databases/sets/:set/upgrade", OPERATE)
    .describe("upgradeDatabase", "Restart the replicas one at a time with the installed engine binary")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { id: replicaset, name } = requireDatabase(queries, request.params.set);
      const order = { what: "upgrade_database", replicaset, ...request.body } as const;
      return startJob(request, reply, databaseJobSpec(order, name));
    });

  route("PATCH /databases/sets/:set", WRITE)
    .describe("changeDatabase", "Reconfigure a running database")
    .about(`Set an option to null to restore its default. ${JOB_NOTE}`)
    .handle(async (request, reply) => {
      const { id: replicaset, name, options, engine } = requireDatabase(queries, request.params.set);
      const { replicas: count, durability, memory_mb: memory, disk_mb: _disk, ...changes } = request.body;
      const storage = requireStorageFields(engine ?? DEFAULT_ENGINE, request.body);
      changes.options &&= restoreMaskedSecrets(changes.options, options);
      if (Object.keys(request.body).length === 0)
        throw new AppError("bad_request", {
          field: "body",
          rule: "must contain at least one field to change",
        });
      const uuids = Array.from({ length: count ?? 0 }, () => crypto.randomUUID());
      const scale = { what: "scale_database", replicaset, count: count ?? 0, uuids } as const;
      const limit = memory === undefined ? {} : { memory: memory === null ? null : memory * MIB };
      const mode = durability && { promise: durability };
      const order = {
        what: "change_database",
        replicaset,
        ...changes,
        ...mode,
        ...limit,
        ...storage,
      } as const;
      const after = count === undefined ? [] : [orderStep(scale)];
      const isScaled = count !== undefined && Object.keys(request.body).length === 1;
      const spec = isScaled ? databaseJobSpec(scale, name) : databaseJobSpec(order, name, { after });
      return startJob(request, reply, spec);
    });

  route("POST /databases/sets/:set/cutover", WRITE)
    .describe("cutOverDatabase", "Stop following another Redis, and accept writes")
    .about(`Fails while that Redis gets writes, unless \`force\` is set. It is never changed. ${JOB_NOTE}`)
    .handle(async (request, reply) => {
      const { id: replicaset, name } = requireDatabase(queries, request.params.set);
      const cutover = { force: request.body?.force === true };
      return startJob(
        request,
        reply,
        databaseJobSpec({ what: "change_database", replicaset, cutover }, name),
      );
    });

  route("DELETE /databases/sets/:set", WRITE)
    .describe("deleteDatabase", "Delete a database")
    .with({ query: { backup: described(Flag, "Whether to back up the database first. Default: true.") } })
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { id: replicaset, name, lastPrimary } = requireDatabase(queries, request.params.set);
      const takesBackup = request.query.backup !== false;
      const backup = takesBackup
        ? (await backupJobOnBestNode(queries, lastPrimary)).ops.flatMap(({ steps }) => steps)
        : [];
      const spec = databaseJobSpec({ what: "delete_database", replicaset }, name, { before: backup });
      return startJob(request, reply, spec);
    });

  route("GET /databases/sets/:set", READ_SET)
    .describe("getDatabase", "Get the status and connection details of a database")
    .handle(async (request) => {
      const database = requireDatabase(queries, request.params.set);
      const view = await databaseView(queries, database, {
        principal: request.principal,
        nowMs: clock.now(),
      });
      if (view.password !== null) app.accessAudit.secretRead(request);
      return view;
    });
});

/** Returns a request's storage fields as jobs have them. Throws `bad_request` unless they suit the engine. */
export function requireStorageFields(
  engine: EngineKind,
  body: Pick<Type.Static<typeof DatabaseChange>, "memory_mb" | "disk_mb" | "extensions" | "options"> &
    Pick<StorageFields, "locale">,
  version?: number,
): StorageFields {
  const { memory_mb: memory = null, disk_mb: disk, extensions, locale, options } = body;
  const storage = storageFieldsIn({ disk: disk && disk * MIB, extensions, version, locale });
  const refusal = refusedFieldOf(engine, { ...storage, memory: memory && memory * MIB }, options);
  if (refusal !== null) throw new AppError("bad_request", refusal);
  return storage;
}
