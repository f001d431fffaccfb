import { Type } from "typebox";

import type { Queries } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import type { SetChange } from "#shared/databases/plans/update-replica-set.ts";
import { HOST_TASK } from "#shared/databases/plans/provisioning-tasks.ts";
import {
  databaseSteps,
  databaseJobSpec,
  orderStep,
  type DatabaseOrder,
} from "#shared/databases/plans/plan-dispatch.ts";
import { memoryInUse } from "#shared/databases/data-loss-warnings.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { AppError } from "#shared/errors/app-error.ts";

import { requireBdb, toBdb, type Bdb } from "./database-lookup-and-view.ts";
import { toRedisOptions, storageSettingsOf } from "./database-persistence.ts";
import { BdbView, type BdbSettings } from "./database-response-schemas.ts";
import {
  BdbBody,
  nodeCountOf,
  requireName,
  requirePort,
  requireRacks,
  requireTls,
  DEFAULT_USER,
  memoryPerNode,
  rejectUnsupportedFeatures,
} from "./database-spec.ts";
import { BdbPath, requireIdle } from "./databases.ts";
import { NotAcceptable } from "./errors.ts";
import { WRITE, defineRoutes } from "./route-access.ts";
import { DryRunQuery, hasDryRunFlag, DRY_RUN_NOTE } from "./cluster.ts";

/** Database update route. Omitted fields stay unchanged, and a GET response can be sent back as is. */
export const bdbChangeRoutes = defineRoutes("Databases", (route, { queries, jobs }) => {
  const schema = {
    params: BdbPath,
    body: BdbBody,
    querystring: DryRunQuery,
    response: { 200: Type.Partial(BdbView) },
  };
  route("PUT /v1/bdbs/:uid", WRITE, schema)
    .describe("changeDatabase", "Change the specified fields of a database")
    .about(DRY_RUN_NOTE)
    .handle(async (request) => {
      const { params, body, query } = request;
      const bdb = requireBdb(queries, params.uid);
      const { orders, settings } = planChange(queries, bdb, body);
      for (const one of orders)
        if (one.what === "change_database") await requireDataFits(queries, bdb, one, settings);
      const login = newLogin(queries, bdb, body);
      const { replicaset } = bdb;
      // A new login is applied by a `change_database` order, even if nothing else changes.
      const needsChangeOrder = login !== null && orders[0]?.what !== "change_database";
      const [order, ...after] = needsChangeOrder
        ? [{ what: "change_database", replicaset } as const, ...orders]
        : orders;
      if (hasDryRunFlag(query) || order === undefined) return { ...toBdb(queries, bdb), ...settings };
      requireIdle(bdb);
      const context = writeContext(request);
      const encrypted = login !== null && {
        user: await queries.logins.encrypt(login, replicaset, context.signal),
      };
      const job = await jobs.submit(
        databaseJobSpec({ ...order, ...encrypted }, bdb.settings.name, { after: after.map(orderStep) }),
        context,
      );
      const status = "active-change-pending" as const;
      return { ...toBdb(queries, bdb), ...settings, status, action_uid: String(job) };
    });
});

interface Change {
  /** The planner orders that update the database, run in sequence. Empty if nothing needs to change. */
  readonly orders: readonly DatabaseOrder[];
  /** The database settings after the change. */
  readonly settings: BdbSettings;
}

/** Plans a database update. Throws `NotAcceptable`, or the planner's error if it is not possible now. */
function planChange(queries: Queries, bdb: Bdb, body: BdbBody): Change {
  rejectUnsupportedFeatures(body);
  const { registry, membership } = queries;
  const { replicaset, database, settings } = bdb;
  if (body.uid !== undefined && body.uid !== settings.uid)
    throw new NotAcceptable("setting_not_supported", {
      field: "uid",
      rule: `cannot be changed from ${settings.uid}`,
    });
  if (database === null) {
    const rule = `the database ${settings.name} is not active`;
    throw new NotAcceptable("bdb_not_active", { field: "uid", rule });
  }
  const { name = settings.name, port = settings.port, memory_size = settings.memory_size } = body;
  if (name !== settings.name) requireName(registry, name, replicaset);
  requirePort(registry, port, settings.port);
  const before = database.replicas.length;
  const nodeCount =
    (body.replication ?? settings.replication) === settings.replication ? before : nodeCountOf(body);
  const { options: cfg, memory: limit } = database;
  const requestedCfg = toRedisOptions(body, cfg);
  const options = Object.fromEntries(
    Object.entries(requestedCfg).filter(([option, value]) => cfg[option] !== value),
  );
  const isSame = memory_size === settings.memory_size && nodeCount === before;
  const memory = isSame ? undefined : memoryPerNode(memory_size, nodeCount);
  const isLimited = memory !== undefined && memory !== limit;
  const isSecure = (body.tls_mode || settings.tls_mode) === "enabled";
  const tls_mode = isSecure ? "enabled" : "disabled";
  if (isSecure) requireTls(registry);
  const change: SetChange = {
    replicaset,
    ...(tls_mode !== settings.tls_mode && { tls: isSecure ? "required" : "off" }),
    ...(name === settings.name ? {} : { name }),
    ...(port === 0 || port === settings.port ? {} : { port }),
    ...(isLimited ? { memory } : {}),
    ...(Object.keys(options).length === 0 ? {} : { options }),
  };
  const uuids = Array.from({ length: nodeCount }, () => crypto.randomUUID());
  const orders: DatabaseOrder[] = [
    ...(Object.keys(change).length === 1 ? [] : [{ what: "change_database", ...change } as const]),
    ...(nodeCount === before
      ? []
      : [{ what: "scale_database", replicaset, count: nodeCount, uuids } as const]),
  ];
  const enablesRackAwareness = body.rack_aware === true && !settings.rack_aware;
  if (enablesRackAwareness) requireRacks(registry, nodeCount);
  const locations = nodeLocationsOf(registry);
  const hosts = database.replicas.map(({ uuid }) => locations.get(uuid)?.peer ?? "");
  for (const order of orders) {
    const { steps } = databaseSteps({ registry, membership }, order);
    const [first] = steps;
    if (first?.do === "fail") throw AppError.of(first.error);
    if (first?.do === "hosts" && first.work === HOST_TASK) hosts.push(...first.tasks.map(({ peer }) => peer));
  }
  const racks = new Set(hosts.map((peer) => registry.members.get(peer)?.rack_id)).size;
  if (enablesRackAwareness && racks < nodeCount) {
    const rule = `requires replicas in ${nodeCount} different racks, but they would be in only ${racks}`;
    throw new NotAcceptable("rack_awareness_violation", { field: "rack_aware", rule });
  }
  return {
    orders,
    settings: {
      ...settings,
      name,
      port: port === 0 ? settings.port : port,
      memory_size,
      tls_mode,
      replication: nodeCount > 1,
      rack_aware: enablesRackAwareness || (settings.rack_aware && nodeCount > 1),
      ...storageSettingsOf({ ...cfg, ...options }, database.record.promise),
    },
  };
}

/** Throws `NotAcceptable` if the data exceeds the new memory limit: Redis would evict keys or reject writes. */
async function requireDataFits(
  { registry, engines }: Queries,
  { database, settings: before }: Bdb,
  { memory }: SetChange,
  { memory_size, replication }: BdbSettings,
): Promise<void> {
  const node = database?.lastPrimary ?? "";
  const peer = nodeLocationsOf(registry).get(node)?.peer;
  if (typeof memory !== "number" || peer === undefined) return;
  const engineStatus = (await engines?.of([peer]))?.get(peer)?.find(({ uuid }) => uuid === node);
  const used = engineStatus?.report ? memoryInUse(engineStatus.report) : 0;
  if (used <= memory) return;
  const enablesReplication = replication && !before.replication;
  const rule = `${memory_size} allows ${memory} bytes per replica, but the data already uses ${used} bytes; specify a larger size`;
  const code = enablesReplication ? "replication_size_violation" : "insufficient_resources";
  throw new NotAcceptable(code, { field: "memory_size", rule });
}

/** Returns the new login, or null if unchanged. Throws `NotAcceptable` if clients use a non-default user. */
function newLogin(
  { logins }: Queries,
  { database }: Bdb,
  { authentication_redis_pass: password }: BdbBody,
): string | null {
  const node = database?.isApplied === true ? database.replicas[0] : undefined;
  if (password === undefined || node === undefined) return null;
  const login = `${DEFAULT_USER}:${password}`;
  const { user = "" } = logins.open(node);
  if (user === login) return null;
  const [name = ""] = user.split(":", 1);
  if (name === DEFAULT_USER) return login;
  const rule = `cannot be set: clients of this database ${name === "" ? "do not log in" : `log in as ${name}`}; use \`muster databases change\``;
  throw new NotAcceptable("redis_acl_unsupported", { field: "authentication_redis_pass", rule });
}
