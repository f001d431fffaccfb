import { Type, type Static } from "typebox";

import { described, type OperationDetails, Text } from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { databaseSteps, databaseJobSpec } from "#shared/databases/plans/plan-dispatch.ts";
import type { SetSpec } from "#shared/databases/plans/provision-replica-set.ts";
import { backupJobSpec, lockOf } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { isKind, AppError } from "#shared/errors/app-error.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { advertisedSets } from "#shared/databases/discovery/advertised-sets.ts";

import { requireBdb, listBdbs, toBdb, type Bdb } from "./database-lookup-and-view.ts";
import { storageSettingsOf } from "./database-persistence.ts";
import { BdbView, type BdbSettings } from "./database-response-schemas.ts";
import { BdbBody, DEFAULT_USER, setSpecOf } from "./database-spec.ts";
import { unavailable, RedisApiError, NotAcceptable } from "./errors.ts";
import { READ, READ_BDBS, WRITE, defineRoutes } from "./route-access.ts";
import { hasKnownLeader } from "./member-liveness.ts";
import { retryAfterJoin } from "./retry-after-join.ts";
import { DryRunQuery, hasDryRunFlag, DRY_RUN_NOTE } from "./cluster.ts";
import type { Database } from "#shared/registry/queries/databases.ts";

export const BdbPath = Type.Object({ uid: Type.String({ maxLength: 16 }) });
const Fields = Type.Object({ fields: Type.Optional(Type.String({ maxLength: 4096 })) });
/** A database response with all fields optional, because the `fields` parameter can select a subset. */
const PartialBdb = Type.Partial(BdbView);

const FIELDS_QUERY: OperationDetails = {
  query: { fields: described(Text, "Comma-separated fields to return.") },
};

/** Database routes. A database is a Redis replica set that the cluster places on hosts. */
export const bdbRoutes = defineRoutes("Databases", (route, deps) => {
  const { commands, queries, jobs } = deps;
  route("GET /v1/bdbs", READ_BDBS, { querystring: Fields, response: { 200: Type.Array(PartialBdb) } })
    .describe("listDatabases", "List databases", FIELDS_QUERY)
    .handle(async ({ query }) =>
      listBdbs(queries).map((bdb) => pickFields(toBdb(queries, bdb), query.fields)),
    );

  const one = { params: BdbPath, querystring: Fields, response: { 200: PartialBdb } };
  route("GET /v1/bdbs/:uid", READ_BDBS, one)
    .describe("getDatabase", "Get a database", FIELDS_QUERY)
    .handle(async ({ params, query }) =>
      pickFields(toBdb(queries, requireBdb(queries, params.uid)), query.fields),
    );

  route("POST /v1/bdbs", WRITE, { body: BdbBody, querystring: DryRunQuery, response: { 200: PartialBdb } })
    .describe("createDatabase", "Create a database")
    .about(
      `Requires \`name\` and \`memory_size\` (total bytes for all replicas). Without \`authentication_redis_pass\`, clients need no password, and the database listens only at the cluster addresses and on loopback until it has one. The database is ready once its \`status\` is \`active\`. ${DRY_RUN_NOTE}`,
    )
    .handle(async (request) => {
      const { body } = request;
      const context = writeContext(request);
      const set = await retryAfterJoin(deps, () => validateCreation(queries, body), context.signal);
      if (hasDryRunFlag(request.query)) return toBdb(queries, pendingBdb(set, body));
      const [first = ""] = set.copies;
      const login = `${DEFAULT_USER}:${body.authentication_redis_pass ?? ""}`;
      const user = await queries.logins.encrypt(login, first, context.signal);
      const uid = await reserveUid(body.uid);
      const settings = settingsOf({ ...set, uid }, body);
      const spec = databaseJobSpec({ what: "create_database", set: { ...set, uid, user } }, set.name);
      const ops = spec.ops.map((op) => ({ ...op, params: { ...op.params, database: settings } }));
      const job = await jobs.submit({ ...spec, ops }, context);
      return { ...toBdb(queries, pendingBdb({ ...set, uid }, body)), action_uid: String(job) };

      async function reserveUid(desired: number | undefined): Promise<number> {
        const command = {
          type: "replicaset.reserve_uid",
          ...(desired === undefined ? {} : { uid: desired }),
        } as const;
        // Reserve the uid without an idempotency key: a repeated request asks for another database.
        const { key: _key, ...rest } = context;
        try {
          return (await commands.submit(command, rest)).result.value.uid;
        } catch (error) {
          if (!isKind(error, "bad_request")) throw error;
          throw new RedisApiError("uid_exists", "bad_request", error.facts);
        }
      }
    });

  route("POST /v1/bdbs/dry-run", WRITE, { body: BdbBody, response: { 200: PartialBdb } })
    .describe("validateDatabase", "Check a new database without creating it")
    .handle(async ({ body }) => toBdb(queries, pendingBdb(validateCreation(queries, body), body)));

  const noData = { params: BdbPath, response: { 200: Type.Object({}) } };
  route("DELETE /v1/bdbs/:uid", WRITE, noData)
    .describe("deleteDatabase", "Back up and delete a database")
    .handle(async (request) => {
      const bdb = requireBdb(queries, request.params.uid);
      requireIdle(bdb);
      const { replicaset, database, settings } = bdb;
      const { name } = settings;
      // A failed creation left no replica set, so a no-op job just removes it from the list.
      const steps = [{ do: "answer", result: {} } as const];
      const noOpDeletion = {
        ops: [{ name: "DELETE_DATABASE", params: { name, replicaset }, steps }],
        locks: [lockOf(replicaset)],
      };
      const order = { what: "delete_database", replicaset } as const;
      const spec =
        database === null
          ? noOpDeletion
          : databaseJobSpec(order, name, { before: lastBackup(queries, database) });
      const ops = spec.ops.map((op) => ({ ...op, params: { ...op.params, database: settings } }));
      await jobs.submit({ ...spec, ops }, writeContext(request));
      return {};
    });

  route("GET /v1/bdbs/:uid/availability", READ, noData)
    .describe("checkDatabase", "Check that a database accepts writes (200 or 503)")
    .handle(async ({ params }) => {
      requireWritable(queries, requireBdb(queries, params.uid), "bdb_unavailable");
      return {};
    });
  route("GET /v1/local/bdbs/:uid/endpoint/availability", READ, noData)
    .describe("checkEndpoint", "Check that a database accepts writes through this node (200 or 503)")
    .handle(async ({ params }) => {
      const bdb = requireBdb(queries, params.uid);
      requireWritable(queries, bdb, "bdb_endpoint_unavailable");
      const { port } = bdb.settings;
      const closed = queries.membership.view(queries.agent.peer).report?.closedPorts ?? [];
      const reason = closed.find((one) => one.port === port)?.reason;
      if (reason === undefined) return {};
      throw unavailable(
        "bdb_endpoint_unavailable",
        `the port ${port}`,
        `is not open on this node: ${reason}`,
      );
    });
});

function requireWritable(
  queries: Queries,
  { replicaset, settings }: Bdb,
  code: "bdb_unavailable" | "bdb_endpoint_unavailable",
): void {
  const { registry, membership } = queries;
  if (!hasKnownLeader(queries))
    throw new RedisApiError("no_quorum", "quorum_lost", { leader: null, missing: [] });
  const sets = advertisedSets(registry, (peer) => membership.isAlive(peer));
  const seen = sets.find(({ uuid }) => uuid === replicaset);
  if (seen?.takesWrites === true && seen.master.isUp) return;
  throw unavailable(code, `the database ${settings.name}`, "is not accepting writes");
}

/** Returns the replica set spec if it can be created now. Throws `NotAcceptable` or the planner's error. */
function validateCreation(queries: Queries, body: BdbBody): SetSpec {
  const { registry, membership } = queries;
  const set = setSpecOf(registry, body);
  const view = { registry, membership };
  const planningError = (spec: SetSpec): AppError | null => {
    const [first] = databaseSteps(view, { what: "create_database", set: spec }).steps;
    return first?.do === "fail" ? AppError.of(first.error) : null;
  };
  const error = planningError(set);
  if (error === null) return set;
  if (error.kind !== "change_refused") throw error;
  const { reason: rule } = error.facts as { readonly reason: string };
  const fitsUnreplicated =
    set.copies.length > 1 && planningError({ ...set, apart: false, copies: set.copies.slice(0, 1) }) === null;
  if (!fitsUnreplicated) throw new NotAcceptable("insufficient_resources", { field: "memory_size", rule });
  if (set.apart === true && planningError({ ...set, apart: false }) === null)
    throw new NotAcceptable("rack_awareness_violation", { field: "rack_aware", rule });
  throw new NotAcceptable("invalid_replication", { field: "replication", rule });
}

function pendingBdb(set: SetSpec, body: BdbBody): Bdb {
  const settings = settingsOf(set, body);
  return { replicaset: set.replicaset, database: null, action: null, settings, status: "pending" };
}

function settingsOf(
  { uid = 0, name, port, copies: replicas, apart: rackAware = false, cfg = {}, tls }: SetSpec,
  body: BdbBody,
): BdbSettings {
  return {
    uid,
    name,
    memory_size: body.memory_size ?? 0,
    port: port ?? 0,
    replication: replicas.length > 1,
    rack_aware: rackAware,
    ...storageSettingsOf(cfg),
    tls_mode: tls === undefined ? "disabled" : "enabled",
  };
}

export function requireIdle({ action, settings }: Bdb): void {
  if (action === null) return;
  const what = `change the database ${settings.name}`;
  throw new RedisApiError("busy", "change_refused", {
    what,
    reason: `action ${action.job.id} is still running on the database; try again when it finishes`,
  });
}

/** Callers expect a database deletion to succeed, so if its final backup fails, the planner keeps the files. */
function lastBackup({ registry }: Queries, { lastPrimary, replicas }: Database): readonly StepSpec[] {
  const locations = nodeLocationsOf(registry);
  const node =
    [lastPrimary, ...replicas.map(({ uuid }) => uuid)].find((uuid) => locations.has(uuid)) ?? lastPrimary;
  const peer = locations.get(node)?.peer;
  if (peer === undefined) return [];
  const steps = backupJobSpec(peer, node).ops.flatMap((op) => op.steps);
  return steps.map((step) => (step.do === "hosts" ? { ...step, lenient: true } : step));
}

function pickFields(view: BdbView, fields = ""): Static<typeof PartialBdb> {
  if (fields.trim() === "") return view;
  const desired = fields.split(",").map((field) => field.trim());
  return Object.fromEntries(Object.entries(view).filter(([name]) => desired.includes(name)));
}
