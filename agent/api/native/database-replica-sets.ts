import type { FastifyContextConfig, FastifyReply, FastifyRequest } from "fastify";
import { Type } from "typebox";

import { described, Flag } from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import {
  DatabaseAccess,
  DatabaseChange,
  NewDatabase,
  ScaleRequest,
  StartedJob,
  SwitchoverRequest,
  UpgradeRequest,
} from "#shared/contract/databases.ts";
import { ForceQuery } from "#shared/contract/dry-run.ts";
import { createFromBackup } from "#shared/databases/plans/create-from-backup.ts";
import { databaseJobSpec, orderStep } from "#shared/databases/plans/plan-dispatch.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import { restoreMaskedSecrets } from "#shared/lib/mask-secrets.ts";
import { EngineKind } from "#shared/model/engine-kinds.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { findNodeByName } from "#shared/registry/queries/database-nodes.ts";
import { setOfNode } from "#shared/registry/queries/replica-sets.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { requireRulesLevelFor } from "#shared/registry/rules-level-requirements.ts";

import { databaseView } from "./database-view.ts";
import { backupJobOnBestNode, requireBackup } from "./database-list-and-backups.ts";
import { READ_CLUSTER, WRITE, defineRoutes, OPERATE } from "./route-access.ts";
import { JOB_NOTE } from "./jobs.ts";
import { REPLICAS_DEFAULT } from "#shared/databases/plans/provision-replica-set.ts";

const MIB = 2 ** 20;
/** Valkey is managed as Redis. Hosts that use it report both engine names. */
const VALKEY = "valkey";
const DropQuery = Type.Object({ backup: Type.Optional(Type.Boolean()) });
const Params = Type.Object({ set: Type.String({ minLength: 1, maxLength: 128 }) });

/** A replica set's response has live data: host liveness is not in the registry. */
const READ_SET: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["replicaSets", "nodes", "configVersions", "masters", "members"], hasLiveData: true },
};

/** Routes that manage whole replica sets and return their connection details. */
export const databaseSetRoutes = defineRoutes("Databases", (route, { jobs, queries }, app) => {
  /** Submits the job. Fails while any host's version is too old to run it. */
  const startJob = async (
    request: FastifyRequest,
    reply: Pick<FastifyReply, "code">,
    spec: JobSpec,
  ): Promise<{ readonly job: number }> => {
    requireRulesLevelFor(queries.registry, { type: "config.apply_set", uuid: "" });
    const job = await jobs.submit(spec, writeContext(request));
    reply.code(202);
    return { job };
  };

  route("POST /databases", WRITE, { body: NewDatabase, response: { 202: StartedJob } })
    .describe("createDatabase", "Create a database on hosts that the cluster chooses")
    .about(
      `To start with existing data, set \`from\` to a backup ID, or to a database name for its latest backup. ${JOB_NOTE}`,
    )
    .handle(async (request, reply) => {
      const { registry } = queries;
      const { name, memory_mb: size, port = null, from } = request.body;
      const backup = from === undefined ? null : await requireBackup(queries, from);
      const { engine: engineName = backup?.engine ?? "redis" } = request.body;
      const desired = engineName.toLowerCase();
      if (desired === VALKEY) requireValkey(queries);
      const engine = desired === VALKEY ? "redis" : EngineKind.enum.find((kind) => kind === desired);
      if (engine === undefined)
        throw new AppError("bad_request", {
          field: "engine",
          rule: `must be one of ${EngineKind.enum.join(", ")}`,
        });
      const memory = size === undefined ? null : size * MIB;
      if (findSet(queries, name) !== undefined)
        throw new AppError("bad_request", { field: "name", rule: "is already used by another replica set" });
      const saved = backup?.settings;
      const alive = membersByUid(registry).filter(({ peer }) => queries.membership.isAlive(peer)).length;
      const defaultCount =
        saved === undefined
          ? Math.min(REPLICAS_DEFAULT, registry.members.size)
          : Math.min(saved.copies, alive);
      const { copies = Math.max(1, defaultCount), promise = saved?.promise ?? "fast" } = withStoredNames(
        request.body,
      );
      const set = {
        replicaset: crypto.randomUUID(),
        name,
        engine,
        promise,
        memory,
        port,
        copies: Array.from({ length: copies }, () => crypto.randomUUID()),
      };
      const spec =
        backup === null
          ? databaseJobSpec({ what: "create_database", set }, name)
          : createFromBackup(registry, set, backup);
      return startJob(request, reply, spec);
    });

  const onSet = { params: Params, response: { 202: StartedJob } };
  route("POST /databases/sets/:set/scale", OPERATE, { ...onSet, querystring: ForceQuery, body: ScaleRequest })
    .describe("scaleDatabase", "Change the number of replicas")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { uuid: replicaset, name = replicaset } = requireSet(queries, request.params.set);
      const { copies: count } = withStoredNames(request.body);
      if (count === undefined) throw new AppError("bad_request", { field: "replicas", rule: "is required" });
      const uuids = Array.from({ length: count }, () => crypto.randomUUID());
      const order = { what: "scale_database", replicaset, count, uuids } as const;
      return startJob(request, reply, databaseJobSpec(order, name));
    });

  route("POST /databases/sets/:set/switch", OPERATE, { ...onSet, body: SwitchoverRequest })
    .describe("switchDatabase", "Switch the primary over to another replica")
    .about(
      `Promotes the replica on the host \`to\`, or by default the best candidate. With \`force\`, the replica is promoted even if it is behind, and the writes it has not received are lost. ${JOB_NOTE}`,
    )
    .handle(async (request, reply) => {
      const { uuid: replicaset, name = replicaset } = requireSet(queries, request.params.set);
      const order = { what: "switch_database", replicaset, ...request.body } as const;
      return startJob(request, reply, databaseJobSpec(order, name));
    });

  route("POST /databases/sets/:set/upgrade", OPERATE, { ...onSet, body: UpgradeRequest })
    .describe("upgradeDatabase", "Restart the replicas one at a time with the installed engine binary")
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { uuid: replicaset, name = replicaset } = requireSet(queries, request.params.set);
      const order = { what: "upgrade_database", replicaset, ...request.body } as const;
      return startJob(request, reply, databaseJobSpec(order, name));
    });

  route("PATCH /databases/sets/:set", WRITE, { ...onSet, querystring: ForceQuery, body: DatabaseChange })
    .describe("changeDatabase", "Reconfigure a running database")
    .about(`Set an option to null to restore its default. ${JOB_NOTE}`)
    .handle(async (request, reply) => {
      const { uuid: replicaset, name = replicaset, nodes } = requireSet(queries, request.params.set);
      const { copies: count, memory_mb: memory, ...changes } = withStoredNames(request.body);
      changes.options &&= restoreMaskedSecrets(
        changes.options,
        queries.registry.nodes.get(nodes[0]?.uuid ?? "")?.cfg ?? {},
      );
      if (Object.keys(request.body).length === 0)
        throw new AppError("bad_request", {
          field: "body",
          rule: "must contain at least one field to change",
        });
      const uuids = Array.from({ length: count ?? 0 }, () => crypto.randomUUID());
      const scale = { what: "scale_database", replicaset, count: count ?? 0, uuids } as const;
      const limit = memory === undefined ? {} : { memory: memory === null ? null : memory * MIB };
      const order = { what: "change_database", replicaset, ...changes, ...limit } as const;
      const after = count === undefined ? [] : [orderStep(scale)];
      const isScaled = count !== undefined && Object.keys(request.body).length === 1;
      const spec = isScaled ? databaseJobSpec(scale, name) : databaseJobSpec(order, name, { after });
      return startJob(request, reply, spec);
    });

  const drop = { ...onSet, querystring: DropQuery };
  route("DELETE /databases/sets/:set", WRITE, drop)
    .describe("deleteDatabase", "Delete a database")
    .with({ query: { backup: described(Flag, "Whether to back up the database first. Default: true.") } })
    .about(JOB_NOTE)
    .handle(async (request, reply) => {
      const { uuid: replicaset, name = replicaset, master } = requireSet(queries, request.params.set);
      const takesBackup = request.query.backup !== false;
      const backup = takesBackup
        ? (await backupJobOnBestNode(queries, master)).ops.flatMap(({ steps }) => steps)
        : [];
      const spec = databaseJobSpec({ what: "delete_database", replicaset }, name, { before: backup });
      return startJob(request, reply, spec);
    });

  route("GET /databases/sets/:set", READ_SET, { params: Params, response: { 200: DatabaseAccess } })
    .describe("getDatabase", "Get the status and connection details of a database")
    .handle(async (request) => {
      const view = await databaseView(queries, requireSet(queries, request.params.set), request.principal);
      if (view.password !== null) app.accessAudit.secretRead(request);
      return view;
    });
});

/** Requires Valkey: throws `bad_request` if any host would run Redis, which hosts prefer if both are installed. */
function requireValkey({ registry, membership }: Queries): void {
  const others = membersByUid(registry).filter(({ peer }) => {
    const { engines = [] } = membership.view(peer).report ?? {};
    return engines.includes("redis") && !engines.includes(VALKEY);
  });
  if (others.length === 0) return;
  const names = others.map(({ name }) => name).join(", ");
  const rule = `cannot be valkey: ${names} would run redis-server instead; uninstall redis-server there first`;
  throw new AppError("bad_request", { field: "engine", rule });
}

function findSet({ registry }: Queries, text: string): ReplicaSet | undefined {
  const sets = [...registry.replicaSets.values()];
  return sets.find(({ uuid }) => uuid === text) ?? sets.find(({ name }) => name === text);
}

/** Also finds a replica set by one of its nodes, since a set may be unnamed. */
function requireSet(queries: Queries, text: string): ReplicaSet {
  const { registry } = queries;
  const found = findSet(queries, text) ?? setOfNode(registry, findNodeByName(registry, text)?.uuid ?? text);
  if (found === undefined) throw new AppError("not_found", { what: `the database ${text}` });
  return found;
}

type AliasedFields = Pick<
  Type.Static<typeof DatabaseChange>,
  "replicas" | "copies" | "durability" | "promise"
>;

/** Renames the request fields `replicas` and `durability` to their older names, which jobs and records use. */
function withStoredNames<T extends AliasedFields>({ replicas, durability, ...rest }: T) {
  if (replicas !== undefined && "copies" in rest)
    throw new AppError("bad_request", {
      field: "copies",
      rule: "is the older name of replicas; send only one of them",
    });
  if (durability !== undefined && "promise" in rest)
    throw new AppError("bad_request", {
      field: "promise",
      rule: "is the older name of durability; send only one of them",
    });
  return {
    ...rest,
    ...(replicas !== undefined && { copies: replicas }),
    ...(durability !== undefined && { promise: durability }),
  };
}
