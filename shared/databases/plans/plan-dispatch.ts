import { Type, type Static, type TObject } from "typebox";

import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { failedPlan, PLAN_MS_MAX } from "#shared/instances/job-steps.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { changeSteps, SetChange } from "./update-replica-set.ts";
import {
  deleteDatabaseSteps,
  createDatabaseSteps,
  refused,
  scaleSteps,
  SetSpec,
  type Plan,
} from "./provision-replica-set.ts";
import { lockOf, restoreParamsOf, restoreStep, RestoreSpec } from "./backup-restore-reinitialize.ts";
import { NewReplicas, restoreLostSteps } from "./restore-lost-database.ts";
import { hasNoHost, nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { switchoverSteps, SwitchoverRequest } from "./switchover.ts";
import { upgradeSteps, UpgradeSpec } from "./upgrade-engine.ts";
import { databaseOf, type Database } from "#shared/registry/queries/databases.ts";
import { awaitsSafe } from "./pending-defaults.ts";
import { importSteps, ImportSpec } from "./import-sql-dump.ts";

/** Set if muster gives a database a default. The order does nothing if the operator has made a choice meanwhile. */
const ByDefault = Type.Optional(Type.Literal(true));
const NO_STEPS: Plan = { steps: [], log: [] };

/** Schemas of the orders (job steps that the leader plans) that act on a whole replica set, by name. */
export const DATABASE_ORDERS = {
  create_database: Type.Object({
    set: SetSpec,
    /** The backup to restore into the new database. */
    restore: Type.Optional(RestoreSpec),
    /** The SQL dump to load instead. */
    import: Type.Optional(ImportSpec),
  }),
  scale_database: Type.Object({
    replicaset: Uuid,
    count: Type.Integer({ minimum: 1, maximum: REPLICA_SET_NODES_MAX }),
    /** Uuids to assign to new replicas. */
    uuids: Type.Array(Uuid, { maxItems: REPLICA_SET_NODES_MAX }),
    /** Replicas to replace because their hosts are permanently lost. */
    lost: Type.Optional(Type.Array(Uuid)),
    by_default: ByDefault,
  }),
  change_database: Type.Object({ ...SetChange.properties, by_default: ByDefault }),
  switch_database: SwitchoverRequest,
  upgrade_database: UpgradeSpec,
  restore_database: Type.Object({
    ...RestoreSpec.properties,
    /** Used if the set has no replica left. */
    replicas: Type.Optional(NewReplicas),
  }),
  import_database: ImportSpec,
  delete_database: Type.Object({ replicaset: Uuid }),
} satisfies Record<string, TObject>;

type OrderKind = keyof typeof DATABASE_ORDERS;
export type DatabaseOrder = {
  readonly [W in OrderKind]: { readonly what: W } & Static<(typeof DATABASE_ORDERS)[W]>;
}[OrderKind];

type Steps = JobSpec["ops"][number]["steps"];

export function databaseJobSpec(
  order: DatabaseOrder,
  name: string,
  { before = [], after = [] }: { readonly before?: Steps; readonly after?: Steps } = {},
): JobSpec {
  const replicaset = order.what === "create_database" ? order.set.replicaset : order.replicaset;
  const steps = [...before, orderStep(order), ...after];
  const params =
    order.what === "change_database"
      ? {
          ...order,
          what: undefined,
          user: undefined,
          login: order.login && { ...order.login, login: undefined },
          name,
        }
      : { name, replicaset, ...("by_default" in order && { by_default: true }) };
  return {
    ops: [{ name: order.what.toUpperCase(), params, steps }],
    locks: [lockOf(replicaset), lockOf(name.toLowerCase())],
  };
}

export function orderStep(order: DatabaseOrder): Steps[number] {
  return { do: "plan", order, timeout_ms: PLAN_MS_MAX };
}

export function databaseSteps(view: ClusterView, order: DatabaseOrder): Plan {
  if (order.what === "create_database") {
    const restore = order.restore && orderStep({ what: "restore_database", ...order.restore });
    const load = order.import && orderStep({ what: "import_database", ...order.import });
    return createDatabaseSteps(view, order.set, restore ?? load);
  }
  const { registry } = view;
  const database = databaseOf(registry, order.replicaset);
  if (database === undefined)
    return failedPlan({ kind: "replicaset_not_found", facts: { replicaset: order.replicaset } });
  switch (order.what) {
    case "scale_database":
      return order.by_default && order.count > (database.record.growsTo ?? 0)
        ? NO_STEPS
        : scaleSteps(view, database, order);
    case "change_database": {
      const { what: _what, by_default: isByDefault, ...change } = order;
      return isByDefault && !awaitsSafe(registry, database) ? NO_STEPS : changeSteps(view, database, change);
    }
    case "switch_database":
      return database.source === null
        ? switchoverSteps(view, database, order)
        : refused(`switch over the database ${database.name}`, "it has no primary before its cut-over");
    case "upgrade_database":
      return upgradeSteps(view, database, order);
    case "restore_database": {
      const { replicas } = order;
      return replicas !== undefined && hasNoHost(database.record, nodeLocationsOf(registry))
        ? restoreLostSteps(view, database, order, replicas)
        : restoreSteps(view, database, order);
    }
    case "import_database":
      return importSteps(view, database, order.source);
    case "delete_database":
      return deleteDatabaseSteps(view, database);
  }
}

function restoreSteps(
  { registry }: ClusterView,
  { lastPrimary: node }: Database,
  order: Static<typeof RestoreSpec>,
): Plan {
  const location = nodeLocationsOf(registry).get(node);
  const steps = location === undefined ? [] : [restoreStep(location.peer, restoreParamsOf(node, order))];
  return steps.length > 0
    ? { steps, log: [] }
    : refused(`restore ${order.backup}`, "no host runs the database");
}
