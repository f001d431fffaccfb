import { Type } from "typebox";

import { recordScriptedRelease, removeReleases } from "./release-history.ts";
import { updateAddresses } from "./address-ports.ts";
import {
  GROUP_POLICIES_MAX,
  SCALING_GROUP_NODES_MAX,
  SCALING_GROUPS_MAX,
  ALL_GROUP_NODES_MAX,
  GROUP_TIMEOUT_S_MAX,
} from "#shared/registry/limits.ts";
import { nodeCountOf, deterministicId, nodeName } from "#shared/registry/queries/scaling-groups.ts";
import { ScalingGroupStatus, type ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { type GroupNode } from "#shared/registry/records/group-node.ts";
import { Address, Count, UserName, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { FreeForm } from "#shared/registry/records/profile-and-policy.ts";
import {
  startedWork,
  NodePlacement,
  putCluster,
  putNode,
  refreshClusterStatus,
  existingNodes,
} from "./scaling-group-updates.ts";
import { done, refuse, recordDeleted, type Refused } from "./result-types.ts";
import { ScalingName, checkFreeFormSize } from "./profile-and-policy.ts";
import { rule } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { NodeTemplate } from "#shared/registry/records/instance-template.ts";
import { createNodeInstance } from "./group-node-instance.ts";
import { countedNodesOf, isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";
import { withState } from "./desired-state-updates.ts";
import { withStableRelease } from "./desired-state-updates.ts";

const MaxSize = Type.Integer({ minimum: -1, maximum: SCALING_GROUP_NODES_MAX });
const TimeoutS = Type.Integer({ minimum: 0, maximum: GROUP_TIMEOUT_S_MAX });
const Nodes = Type.Array(Uuid, { minItems: 1, maxItems: SCALING_GROUP_NODES_MAX });
const ReasonText = Type.String({ maxLength: 1024 });

const create = rule(
  {
    id: Uuid,
    name: ScalingName,
    profile: Uuid,
    min_size: Count,
    max_size: MaxSize,
    desired_capacity: Count,
    timeout_s: TimeoutS,
    metadata: FreeForm,
    config: FreeForm,
    by: UserName,
  },
  (state, { id, name, profile, metadata, config, by, ...sizes }, { at }) => {
    const { scalingGroups, profiles } = state;
    if (scalingGroups.has(id))
      return refuse("elastic_refused", { reason: `there is a cluster ${id} already` });
    if (!profiles.has(profile)) return refuse("not_found", { what: `the profile ${profile}` });
    if (scalingGroups.size >= SCALING_GROUPS_MAX)
      return refuse("limit_reached", { what: "scaling groups", limit: SCALING_GROUPS_MAX });
    const cluster: ScalingGroup = {
      id,
      name,
      profile,
      minSize: sizes.min_size,
      maxSize: sizes.max_size,
      desired: sizes.desired_capacity,
      timeoutS: sizes.timeout_s,
      metadata,
      config,
      nextIndex: 1,
      policies: [],
      status: "init",
      reason: "Initializing",
      action: null,
      actionName: "CLUSTER_CREATE",
      failure: null,
      working: 0,
      waiting: 0,
      by,
      initAt: at,
      createdAt: null,
      updatedAt: null,
    };
    const error = checkFreeFormSize({ metadata, config }) ?? validateSizes(cluster);
    return error ?? done([putCluster(state, cluster)]);
  },
);

/** Locks a scaling group for an action; `force` preempts the current action. */
const begin = rule(
  {
    id: Uuid,
    action: Uuid,
    name: Type.String({ minLength: 1, maxLength: 64 }),
    status: ScalingGroupStatus,
    reason: ReasonText,
    force: Type.Optional(Type.Boolean()),
  },
  (state, { id, action, name, status, reason, force = false }) => {
    const existing = state.scalingGroups.get(id);
    if (existing === undefined) return clusterNotFound(id);
    if (existing.action !== null && !force)
      return refuse("elastic_cluster_locked", { cluster: existing.name, action: existing.actionName });
    const taken = { action, actionName: name, status, reason, failure: null, working: 0, waiting: 0 };
    return done([putCluster(state, { ...existing, ...taken })]);
  },
);

/** Unlocks a scaling group when its action ends, even by failing, and derives its status from its nodes. */
const end = rule({ id: Uuid, action: Uuid }, (state, { id, action }, { at }) => {
  const existing = state.scalingGroups.get(id);
  if (existing?.action !== action) return done([]);
  const unlocked = { ...existing, action: null, working: 0, waiting: 0, updatedAt: at };
  const touched = putCluster(state, afterScript(state, unlocked));
  return done([touched, ...refreshClusterStatus(state, id, at)]);
});

/** Fails the enclosing job if the scaling group's action recorded a failure. */
const conclude = rule({ id: Uuid }, ({ scalingGroups }, { id }) => {
  const failure = scalingGroups.get(id)?.failure ?? null;
  return failure === null ? done([]) : refuse("elastic_refused", { reason: failure });
});

const set = rule(
  {
    id: Uuid,
    name: Type.Optional(ScalingName),
    profile: Type.Optional(Uuid),
    metadata: Type.Optional(FreeForm),
    config: Type.Optional(FreeForm),
    timeout_s: Type.Optional(TimeoutS),
    min_size: Type.Optional(Count),
    max_size: Type.Optional(MaxSize),
    desired_capacity: Type.Optional(Count),
  },
  (state, { id, name, profile, metadata, config, timeout_s, ...sizes }, entry) => {
    const { at } = entry;
    const existing = state.scalingGroups.get(id);
    if (existing === undefined) return clusterNotFound(id);
    if (profile !== undefined && !state.profiles.has(profile))
      return refuse("not_found", { what: `the profile ${profile}` });
    const isUpdate = profile !== undefined && profile !== existing.profile;
    const replaced = isUpdate ? state.profiles.get(existing.profile) : undefined;
    const next: ScalingGroup = {
      ...existing,
      ...(replaced && { previous: { type: replaced.type, spec: replaced.spec } }),
      name: name ?? existing.name,
      profile: profile ?? existing.profile,
      metadata: metadata ?? existing.metadata,
      config: config ?? existing.config,
      timeoutS: timeout_s ?? existing.timeoutS,
      minSize: sizes.min_size ?? existing.minSize,
      maxSize: sizes.max_size ?? existing.maxSize,
      desired: sizes.desired_capacity ?? existing.desired,
      updatedAt: at,
    };
    const error = checkFreeFormSize({ metadata, config }) ?? validateSizes(next);
    if (error !== null) return error;
    const stored = isUpdate && isReconciled(next) ? withStableRelease(state, next) : next;
    const released = isUpdate && isReconciled(stored) ? recordScriptedRelease(state, stored, entry) : [];
    return done([...released, putCluster(state, stored), ...refreshClusterStatus(state, id, at)]);
  },
);

/** Creates group nodes for the cluster's action or a concurrent one. Fails if `next_index` is outdated. */
const grow = rule(
  {
    id: Uuid,
    next_index: Count,
    action: Type.Optional(Uuid),
    /** The profile that the new nodes' template derives from, if not the scaling group's. */
    profile: Type.Optional(Uuid),
    /** Preassigned ID of the first new group node. */
    node: Type.Optional(Uuid),
    template: NodeTemplate,
    nodes: Type.Array(
      Type.Object({
        count: Type.Integer({ minimum: 1, maximum: SCALING_GROUP_NODES_MAX }),
        region: Type.Union([ScalingName, Type.Null()]),
        zone: Type.Union([ScalingName, Type.Null()]),
        place: NodePlacement,
      }),
      { maxItems: SCALING_GROUP_NODES_MAX },
    ),
  },
  (state, { id, next_index, template, nodes, ...overrides }, entry) => {
    const existing = state.scalingGroups.get(id);
    if (existing === undefined) return clusterNotFound(id);
    const { by } = existing;
    const { profile = existing.profile, action = existing.action } = overrides;
    if (overrides.profile !== undefined && !state.profiles.has(profile))
      return refuse("not_found", { what: `the profile ${profile}` });
    const isTaken = overrides.node !== undefined && state.groupNodes.has(overrides.node);
    if (action === null || existing.nextIndex !== next_index || isTaken) return stalePlan(id);
    const all = nodes.flatMap(({ count, ...node }) => Array.from({ length: count }, () => node));
    const error = checkNodeLimits(state, id, all.length);
    if (error !== null) return error;
    const touched = all.flatMap(({ region, zone, place }, i) => {
      const index = next_index + i;
      const node =
        i === 0 && overrides.node !== undefined ? overrides.node : deterministicId("node", id, index);
      const created: GroupNode = {
        id: node,
        name: nodeName(existing, index, node),
        cluster: id,
        index,
        role: "",
        profile,
        instance: deterministicId("instance", node, 1),
        lives: 1,
        region,
        zone,
        port: null,
        leaving: null,
        ...startedWork("create", action),
        metadata: {},
        tainted: false,
        by,
        initAt: entry.at,
        createdAt: null,
        updatedAt: null,
      };
      return createNodeInstance(state, created, { template, place }, entry);
    });
    const now = state.scalingGroups.get(id) ?? existing;
    const counted = putCluster(state, { ...now, nextIndex: next_index + all.length });
    return done([...touched, counted, ...refreshClusterStatus(state, id, entry.at)]);
  },
);

/** Adds existing standalone nodes to a scaling group. */
const join = rule({ id: Uuid, nodes: Nodes }, (state, { id, nodes }, { at }) => {
  const existing = state.scalingGroups.get(id);
  if (existing === undefined) return clusterNotFound(id);
  const ids = [...new Set(nodes)];
  const error = checkNodeLimits(state, id, ids.length);
  if (error !== null) return error;
  const joining = existingNodes(state, ids);
  if (joining.length < ids.length || joining.some(({ cluster, work }) => cluster !== null || work !== null))
    return stalePlan(id);
  const touched = joining.map((node, i) =>
    putNode(state, { ...node, cluster: id, index: existing.nextIndex + i, updatedAt: at }),
  );
  const counted = putCluster(state, { ...existing, nextIndex: existing.nextIndex + ids.length });
  return done([...touched, counted, ...refreshClusterStatus(state, id, at)]);
});

/** Detaches nodes from a scaling group; they keep running standalone. */
const leave = rule({ id: Uuid, nodes: Nodes }, (state, { id, nodes }, { at }) => {
  const leaving = existingNodes(state, nodes);
  if (leaving.length === 0 || leaving.some(({ cluster }) => cluster !== id)) return stalePlan(id);
  const touched = leaving.map((node) => putNode(state, { ...node, cluster: null, index: -1, updatedAt: at }));
  return done([...touched, ...refreshClusterStatus(state, id, at)]);
});

/** Deletes a scaling group with its receivers and node removal records. Rejected while it has nodes. */
const remove = rule({ id: Uuid }, (state, { id }) => {
  if (nodeCountOf(state, id) > 0) return refuse("elastic_refused", { reason: "Failed in deleting nodes." });
  const existing = state.scalingGroups.get(id);
  if (existing === undefined) return clusterNotFound(id);
  state.scalingGroups.delete(id);
  const receivers = [...state.receivers.values()].filter(({ cluster }) => cluster === id);
  for (const { key } of receivers) state.receivers.delete(key);
  const departures = [...state.departures.values()].filter(({ cluster }) => cluster === id);
  for (const departure of departures) state.departures.delete(departure.id);
  return done([
    recordDeleted(SCALING_GROUPS_TOPIC, id),
    ...updateAddresses(state, [existing.name], []),
    ...removeReleases(state, existing),
    ...receivers.map(({ key }) => recordDeleted("receivers", key)),
    ...departures.map((one) => recordDeleted("departures", one.id)),
  ]);
});

const attach = rule(
  {
    id: Uuid,
    binding: Uuid,
    policy: Uuid,
    enabled: Type.Boolean(),
    address: Type.Optional(Address),
    usesDefaultHosts: Type.Optional(Type.Literal(true)),
  },
  (state, { id, binding, policy, enabled, address, usesDefaultHosts }, { at }) => {
    const existing = state.scalingGroups.get(id);
    if (existing === undefined) return clusterNotFound(id);
    if (!state.policies.has(policy)) return refuse("not_found", { what: `the policy ${policy}` });
    const { policies } = existing;
    if (policies.some((one) => one.policy === policy)) return done([]);
    if (policies.length >= GROUP_POLICIES_MAX)
      return refuse("limit_reached", { what: "policies per scaling group", limit: GROUP_POLICIES_MAX });
    const added = {
      id: binding,
      policy,
      enabled,
      lastOp: null,
      ...(address !== undefined && { address }),
      ...(usesDefaultHosts && { usesDefaultHosts }),
    };
    return done([putCluster(state, { ...existing, policies: [...policies, added], updatedAt: at })]);
  },
);

const detach = rule({ id: Uuid, policy: Uuid }, (state, { id, policy }, { at }) => {
  const existing = state.scalingGroups.get(id);
  if (existing === undefined) return clusterNotFound(id);
  const policies = existing.policies.filter((one) => one.policy !== policy);
  return done([putCluster(state, { ...existing, policies, updatedAt: at })]);
});

/** Enables or disables a scaling group's policy, or records that it just took part in a resize. */
const setPolicy = rule(
  { id: Uuid, policy: Uuid, enabled: Type.Optional(Type.Boolean()), acted: Type.Optional(Type.Boolean()) },
  (state, { id, policy, enabled, acted = false }, { at }) => {
    const existing = state.scalingGroups.get(id);
    if (existing === undefined) return clusterNotFound(id);
    const policies = existing.policies.map((one) =>
      one.policy === policy
        ? { ...one, enabled: enabled ?? one.enabled, lastOp: acted ? at : one.lastOp }
        : one,
    );
    return done([putCluster(state, { ...existing, policies })]);
  },
);

export const scalingGroupActionRules = {
  "elasticcluster.create": create,
  "elasticcluster.begin": begin,
  "elasticcluster.end": end,
  "elasticcluster.conclude": conclude,
  "elasticcluster.set": set,
  "elasticcluster.grow": grow,
  "elasticcluster.join": join,
  "elasticcluster.leave": leave,
  "elasticcluster.delete": remove,
  "elasticcluster.attach": attach,
  "elasticcluster.detach": detach,
  "elasticcluster.set_policy": setPolicy,
};

/** The nodes that a canceled or failed script leaves behind stay: their removal may need a hook or discard disks. */
function afterScript(state: RegistryState, cluster: ScalingGroup): ScalingGroup {
  if (!isReconciled(cluster)) return cluster;
  const desired = Math.max(cluster.desired, countedNodesOf(state, cluster).length);
  const maxSize = cluster.maxSize < 0 ? -1 : Math.max(cluster.maxSize, desired);
  return withState({ ...cluster, desired, maxSize }, { revision: cluster.desiredState.revision + 1 });
}

export function clusterNotFound(id: string): Refused {
  return refuse("not_found", { what: `the cluster ${id}` });
}

export function stalePlan(id: string): Refused {
  return refuse("precondition_failed", { what: `the cluster ${id}` });
}

/** Validates the desired capacity, with the error messages of the Senlin clusters API. */
export function validateSizes({ minSize, maxSize, desired }: ScalingGroup): Refused | null {
  const target = `The target capacity (${desired}) is`;
  const reject = (reason: string): Refused => refuse("elastic_refused", { reason });
  if (desired > SCALING_GROUP_NODES_MAX)
    return reject(
      `${target} greater than the maximum number of nodes allowed per cluster (${SCALING_GROUP_NODES_MAX}).`,
    );
  if (desired < minSize) return reject(`${target} less than the cluster's min_size (${minSize}).`);
  if (maxSize >= 0 && desired > maxSize)
    return reject(`${target} greater than the cluster's max_size (${maxSize}).`);
  return null;
}

function checkNodeLimits({ groupNodes }: RegistryState, id: string, more: number): Refused | null {
  const own = nodeCountOf({ groupNodes }, id);
  if (own + more > SCALING_GROUP_NODES_MAX)
    return refuse("limit_reached", { what: "instances per scaling group", limit: SCALING_GROUP_NODES_MAX });
  if (groupNodes.size + more > ALL_GROUP_NODES_MAX)
    return refuse("limit_reached", { what: "instances in all scaling groups", limit: ALL_GROUP_NODES_MAX });
  return null;
}
