import { liveReportOf, whyUnschedulable, type ClusterView } from "#shared/instances/cluster-view.ts";
import { defaultDurabilityOf } from "#shared/model/durability-options.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { storesDatabaseChoices } from "#shared/registry/level-6/readers.ts";
import type { Database } from "#shared/registry/queries/databases.ts";
import { REPLICAS_DEFAULT } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { placedReplicasOf, refusalOf, scaleSteps } from "./provision-replica-set.ts";
import { changeSteps } from "./update-replica-set.ts";

// The defaults that a database lacks: its replicas, if the cluster was too small for them, and the durability `safe`, if it
// is older than that default or has ceased to be a cache. The leader supplies them, and status says what prevents that.

/** Whether a database is `fast` although that is neither a choice nor its default. */
export function awaitsSafe(state: Readonly<RegistryState>, database: Database): boolean {
  const { isManaged, record, options } = database;
  const isUnchosen = isManaged && record.promise === undefined && storesDatabaseChoices(state);
  return isUnchosen && defaultDurabilityOf(options) === "safe";
}

/** Returns why the leader would be refused if it made a database `safe`, or null. */
export function whyNotMadeSafe(view: ClusterView, database: Database): string | null {
  return refusalOf(changeSteps(view, database, { replicaset: database.id, promise: "safe" }));
}

/** Whether a replica shows that its database can become `safe` without force. */
export function admitsSafe(report: EngineReport | null | undefined): boolean {
  return (
    report !== null && report !== undefined && report.tls !== true && (report.otherWriters ?? []).length === 0
  );
}

export interface Growth {
  readonly count: number;
  /** Why the hosts cannot take the new replicas, or null. */
  readonly obstacle: string | null;
}

/**
 * Returns the number of replicas that the cluster now has the hosts for, if a database is to grow. It never stops at two on
 * its way to more, because a `safe` database would then need both hosts for each write.
 */
export function growthOf(view: ClusterView, database: Database): Growth | null {
  const { growsTo } = database.record;
  if (growsTo === undefined || !database.isHosted) return null;
  const hosts = [...view.registry.members.values()].filter((host) => whyUnschedulable(view, host) === null);
  const count = Math.min(growsTo, hosts.length);
  if (count <= database.replicaCount || count < Math.min(growsTo, REPLICAS_DEFAULT)) return null;
  return { count, obstacle: refusalOf(scaleSteps(view, database, { count, uuids: [], by_default: true })) };
}

/** Whether a database has a primary, and all its other replicas are ready on hosts that respond. */
export function isSettled(view: ClusterView, database: Database): boolean {
  const { node, writer, readiness } = view.registry.masters.get(database.id) ?? {};
  const replicas = placedReplicasOf(view, database);
  return (
    writer !== undefined &&
    writer.node === node &&
    replicas.every(
      ({ uuid, place }) =>
        liveReportOf(view, place?.peer ?? "") !== null && (uuid === node || readiness?.ready.includes(uuid)),
    )
  );
}
