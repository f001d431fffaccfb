import { Type } from "typebox";

import { SCALING_GROUP_NODES_MAX, ALL_GROUP_NODES_MAX } from "#shared/registry/limits.ts";
import { deterministicId } from "#shared/registry/queries/scaling-groups.ts";
import type { PendingNodeRemoval } from "#shared/registry/records/pending-group-node-removal.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { scalingGroupActionRules } from "./scaling-group-actions.ts";
import { groupNodeRules } from "./group-node.ts";
import { putCluster, existingNodes } from "./scaling-group-updates.ts";
import { done, recordSet, recordDeleted, type Outcome, type Touched } from "./result-types.ts";
import { rule, type EntryContext } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const Nodes = Type.Array(Uuid, { minItems: 1, maxItems: SCALING_GROUP_NODES_MAX });

/** Marks nodes for removal by the cluster's current action, pending their deletion hooks. */
const hold = rule(
  { id: Uuid, action: Uuid, nodes: Nodes, destroys: Type.Boolean() },
  (state, { id, action, nodes, destroys }) => {
    const cluster = state.scalingGroups.get(id);
    if (cluster?.action !== action) return done([]);
    const own = existingNodes(state, nodes).filter((node) => node.cluster === id);
    const pruned = pruneRemovals(state, id, own.length);
    const touched = own.map(({ id: node, name }): Touched => {
      const departure = deterministicId("departure", `${action} ${node}`, 0);
      const all = { id: departure, node, name, cluster: id, action, destroys, waits: true };
      state.departures.set(departure, all);
      return recordSet("departures", departure);
    });
    return done([...pruned, ...touched, putCluster(state, { ...cluster, waiting: own.length })]);
  },
);

/** Completes one pending group node removal, or all. A no-op if the action no longer locks the cluster. */
const release = rule(
  { id: Uuid, action: Uuid, only: Type.Optional(Uuid) },
  (state, { id, action, only }, entry) => {
    const isSelected = (one: PendingNodeRemoval): boolean =>
      one.waits && one.action === action && (only === undefined || one.id === only);
    if (state.scalingGroups.get(id)?.action !== action) return done([]);
    const departing = [...state.departures.values()].filter(isSelected);
    const touched = departing.map((one): Touched => {
      state.departures.set(one.id, { ...one, waits: false });
      return recordSet("departures", one.id);
    });
    const gone = [true, false].flatMap((destroys) => {
      const alike = departing.filter((one) => one.destroys === destroys);
      return removeNodes(state, alike, entry);
    });
    const cluster = state.scalingGroups.get(id);
    if (cluster === undefined || departing.length === 0) return done([...touched, ...gone]);
    const waiting = cluster.waiting - departing.length;
    return done([...touched, ...gone, putCluster(state, { ...cluster, waiting })]);
  },
);

export const pendingNodeRemovalRules = { "elasticcluster.hold": hold, "elasticcluster.let_go": release };

/** Deletes a scaling group's earlier node removal records and, if space is short, others' completed ones. */
function pruneRemovals({ departures }: RegistryState, cluster: string, more: number): readonly Touched[] {
  const isFull = departures.size + more > ALL_GROUP_NODES_MAX;
  const old = [...departures.values()].filter((one) => one.cluster === cluster || (isFull && !one.waits));
  for (const { id } of old) departures.delete(id);
  return old.map(({ id }) => recordDeleted("departures", id));
}

/** Carries out pending group node removals, which must either all delete or all detach their nodes. */
function removeNodes(
  state: RegistryState,
  departures: readonly PendingNodeRemoval[],
  entry: EntryContext,
): readonly Touched[] {
  const nodes = departures
    .filter(({ node, cluster }) => state.groupNodes.get(node)?.cluster === cluster)
    .map(({ node }) => node);
  const [first] = departures;
  if (first === undefined || nodes.length === 0) return [];
  const { action, cluster: id, destroys } = first;
  const outcome: Outcome = destroys
    ? groupNodeRules["elasticnode.delete"].reduce(state, { nodes, action }, entry)
    : scalingGroupActionRules["elasticcluster.leave"].reduce(state, { id, nodes }, entry);
  return outcome.ok ? outcome.touched : [];
}
