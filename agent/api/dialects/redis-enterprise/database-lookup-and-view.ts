import type { Queries } from "#agent/api/ports.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { liveReportOf } from "#shared/instances/cluster-view.ts";
import { hasPrivatePort } from "#shared/databases/proxy/private-ports.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { hasEnded } from "#shared/registry/records/job.ts";

import { listActions, toAction, type Action } from "./database-action-view.ts";
import { storageSettingsOf } from "./database-persistence.ts";
import { FIXED_BDB_FIELDS, type BdbSettings, type BdbView } from "./database-response-schemas.ts";
import { RedisApiError } from "./errors.ts";
import { traitsOf } from "#shared/model/engine-kinds.ts";
import { allDatabases, type Database } from "#shared/registry/queries/databases.ts";

/** A Redis Enterprise database (BDB): any Redis replica set, or one that is being created. */
export interface Bdb {
  /** Replica set UUID. */
  readonly replicaset: string;
  /** Null if the database does not exist, or not yet. */
  readonly database: Database | null;
  /** The action (job) running on the database, if any. */
  readonly action: Action | null;
  /** All of the database's actions that the registry still holds, oldest first. */
  readonly history?: readonly Action[];
  readonly settings: BdbSettings;
  readonly status: BdbView["status"];
}

export function listBdbs({ registry }: Queries): readonly Bdb[] {
  const locations = nodeLocationsOf(registry);
  const actions = listActions(registry);
  const found: Bdb[] = [];
  const all = allDatabases(registry);
  for (const database of all) {
    const { id, uid, replicas } = database;
    if (uid === null || !database.isHosted || !traitsOf(database.engine)?.servesRedisTools) continue;
    const racks = replicas.map(({ uuid }) => registry.members.get(locations.get(uuid)?.peer ?? "")?.rack_id);
    const isIsolated = registry.cluster?.rackAware === true && new Set(racks).size === racks.length;
    const own = actions.filter(({ replicaset }) => replicaset === id);
    const action = own.find(({ job }) => !hasEnded(job)) ?? null;
    const settings = settingsOf(database, uid, isIsolated);
    found.push({
      replicaset: id,
      database,
      action,
      history: own,
      settings,
      status: statusOf(action),
    });
  }
  const names = new Set(found.map(({ settings }) => settings.name));
  const seen = new Set(all.map(({ id }) => id));
  // A database without a replica set is listed by its latest action: per name, only the newest failed creation.
  for (const action of actions.toReversed()) {
    const { desired: settings, replicaset, job, name } = action;
    if (seen.has(replicaset)) continue;
    seen.add(replicaset);
    const isLive = !hasEnded(job);
    const hasFailed = name === "SMCreateBDB" && !isLive && job.status !== "success";
    if (settings === null || !(isLive || (hasFailed && !names.has(settings.name)))) continue;
    names.add(settings.name);
    const status = isLive ? statusOf(action) : "creation-failed";
    found.push({ replicaset, database: null, action: isLive ? action : null, settings, status });
  }
  return found.toSorted((a, b) => a.settings.uid - b.settings.uid);
}

export function requireBdb(queries: Queries, uid: string): Bdb {
  const found = listBdbs(queries).find(({ settings }) => String(settings.uid) === uid);
  if (found === undefined)
    throw new RedisApiError("db_not_found", "not_found", { what: `the database ${uid}` });
  return found;
}

export function toBdb(queries: Queries, bdb: Bdb): BdbView {
  const { settings, action, status, history = [] } = bdb;
  const outcomeOf = (name: Action["name"]) => {
    const last = history.findLast((one) => one.name === name);
    if (last === undefined) return { status: "idle", progress: 0, error: undefined } as const;
    const { status: state, progress, error } = toAction(queries.registry, last);
    return {
      status: state === "completed" ? "succeeded" : state,
      progress: Number(progress),
      error,
    } as const;
  };
  const [imported, exported] = [outcomeOf("SMImportBDB"), outcomeOf("SMExportBDB")];
  return {
    tls_mode: "disabled",
    ...settings,
    ...FIXED_BDB_FIELDS,
    import_status: imported.status === "running" ? "importing" : imported.status,
    import_progress: imported.progress,
    ...(imported.error !== undefined && { import_failure_reason: imported.error }),
    export_status: exported.status === "running" ? "exporting" : exported.status,
    export_progress: exported.progress,
    ...(exported.error !== undefined && { export_failure_reason: exported.error }),
    status,
    ...(action === null ? {} : { action_uid: String(action.job.id) }),
    // The endpoint list is never empty: clients take the last entry without checking that there is one.
    endpoints: [endpointOf(queries, bdb)],
  };
}

function statusOf(action: Action | null): BdbView["status"] {
  if (action === null || action.name === "SMExportBDB") return "active";
  if (action.name === "SMImportBDB") return "import-pending";
  if (action.name === "SMCreateBDB") return "pending";
  return action.name === "SMDeleteBDB" ? "delete-pending" : "active-change-pending";
}

function settingsOf(database: Database, uid: number, isIsolated: boolean): BdbSettings {
  const nodeCount = database.replicas.length;
  return {
    uid,
    name: database.name,
    memory_size: nodeCount * (database.memory ?? 0),
    port: database.port ?? 0,
    replication: nodeCount > 1,
    rack_aware: isIsolated && nodeCount > 1,
    ...storageSettingsOf(database.options, database.record.promise),
    tls_mode: database.tls === "required" ? "enabled" : "disabled",
  };
}

/** The endpoint lists every healthy host, as each proxies to the primary; without a proxy port, the primary. */
function endpointOf(queries: Queries, { database, settings }: Bdb): BdbView["endpoints"][number] {
  const { registry, membership } = queries;
  const { uid, port } = settings;
  if (database?.port === null) {
    const primary = database.replicas.find(({ uuid }) => uuid === database.lastPrimary);
    const [, host, own] = /^\[?(.*?)\]?:(\d+)$/.exec(primary?.uri ?? "") ?? [];
    return endpoint(uid, host === undefined ? [] : [host], Number(own ?? 0));
  }
  const isPrivate = database !== null && hasPrivatePort(database);
  const addresses = membersByUid(registry).flatMap(({ peer, addr, external_addrs: outer }) => {
    const isClosed = membership.view(peer).report?.closedPorts?.some((one) => one.port === port) ?? false;
    const isOpen = liveReportOf({ registry, membership }, peer) !== null && !isClosed;
    return isOpen ? (outer.length > 0 && !isPrivate ? outer : [addr]) : [];
  });
  return endpoint(uid, addresses, port);
}

function endpoint(uid: number, addr: string[], port: number): BdbView["endpoints"][number] {
  return { uid: `${uid}:1`, dns_name: addr[0] ?? "", addr, port };
}
