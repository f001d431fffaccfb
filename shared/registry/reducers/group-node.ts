import { Type } from "typebox";

import { SCALING_GROUP_NODES_MAX, ALL_GROUP_NODES_MAX } from "#shared/registry/limits.ts";
import { deterministicId } from "#shared/registry/queries/scaling-groups.ts";
import { GroupNodeStatus, NodeWork, type GroupNode } from "#shared/registry/records/group-node.ts";
import { Count, UserName, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { FreeForm } from "#shared/registry/records/profile-and-policy.ts";
import {
  startedWork,
  runInstanceCommand,
  NodePlacement,
  putFailed,
  putNode,
  refreshClusterStatus,
  WORK_LABELS,
  existingNodes,
  voidPlannedSteps,
} from "./scaling-group-updates.ts";
import { done, refuse, recordDeleted, type Touched } from "./result-types.ts";
import { ScalingName, checkFreeFormSize } from "./profile-and-policy.ts";
import { rule, type EntryContext } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { NodeTemplate } from "#shared/registry/records/instance-template.ts";
import { STOP_S_DEFAULT, stopTimeoutOf } from "#shared/registry/queries/stop-timeouts.ts";
import { GROUP_NODES_TOPIC } from "#shared/registry/tables.ts";
import { createNodeInstance } from "./group-node-instance.ts";
import { DELETION_OPTIONS } from "./instance.ts";

const Role = Type.String({ maxLength: 255 });
const ReasonText = Type.String({ maxLength: 1024 });
const Nodes = Type.Array(Uuid, { minItems: 1, maxItems: SCALING_GROUP_NODES_MAX });
/** The port on which the node's instance listens, if its host reports one. */
const Port = Type.Optional(Type.Integer({ minimum: 1, maximum: 65_535 }));
const NodeFields = {
  id: Uuid,
  name: ScalingName,
  profile: Uuid,
  role: Role,
  metadata: FreeForm,
  by: UserName,
};

/** Creates a standalone group node. */
const create = rule(
  { ...NodeFields, action: Uuid, template: NodeTemplate, place: NodePlacement },
  (state, { action, template, place, ...own }, entry) => {
    const error = validateNewNode(state, own);
    if (error !== null) return error;
    const node: GroupNode = {
      ...own,
      ...NODE_DEFAULTS,
      instance: deterministicId("instance", own.id, 1),
      ...startedWork("create", action),
      initAt: entry.at,
      createdAt: null,
    };
    return done(createNodeInstance(state, node, { template, place }, entry));
  },
);

/** Adopts an existing instance as a standalone group node. */
const adopt = rule({ ...NodeFields, action: Uuid, instance: Uuid }, (state, { action, ...own }, { at }) => {
  const error = validateNewNode(state, own);
  if (error !== null) return error;
  if (!state.instances.has(own.instance)) return refuse("instance_not_found", { instance: own.instance });
  for (const { instance, name } of state.groupNodes.values()) {
    if (instance === own.instance)
      return refuse("elastic_refused", { reason: `The node ${name} is this instance already.` });
  }
  const healthy = {
    work: null,
    operation: null,
    action,
    status: "active",
    reason: "Node adopted successfully",
  };
  return done([
    putNode(state, { ...own, ...NODE_DEFAULTS, ...healthy, initAt: at, createdAt: at } as GroupNode),
  ]);
});

const set = rule(
  {
    id: Uuid,
    name: Type.Optional(ScalingName),
    role: Type.Optional(Role),
    metadata: Type.Optional(FreeForm),
    tainted: Type.Optional(Type.Boolean()),
  },
  (state, { id, name, role, metadata, tainted }, { at }) => {
    const existing = state.groupNodes.get(id);
    if (existing === undefined) return refuse("not_found", { what: `the node ${id}` });
    const error = checkFreeFormSize({ metadata });
    if (error !== null) return error;
    const next: GroupNode = {
      ...existing,
      name: name ?? existing.name,
      role: role ?? existing.role,
      metadata: metadata ?? existing.metadata,
      tainted: tainted ?? existing.tainted,
      updatedAt: at,
    };
    return done([putNode(state, next)]);
  },
);

/** Stops routing new requests to these group nodes until the action removes them or ends. */
const drain = rule({ nodes: Nodes, action: Uuid }, (state, { nodes, action }, entry) => {
  const existing = existingNodes(state, nodes);
  const touched = existing.map(({ isDrained: _earlier, ...node }) =>
    putNode(state, { ...node, leaving: action, leavingAt: entry.index }),
  );
  return done([...touched, ...refreshClusters(state, existing, entry)]);
});

/** Submitted by the leader for leaving nodes whose requests have ended. A node that has begun to leave again since is skipped. */
const drained = rule(
  { nodes: Type.Array(Type.Object({ id: Uuid, since: Count }), { maxItems: SCALING_GROUP_NODES_MAX }) },
  (state, { nodes }, entry) => {
    const existing = nodes.flatMap(({ id, since }) => {
      const node = state.groupNodes.get(id);
      return node !== undefined && node.leaving !== null && (node.leavingAt ?? 0) === since ? [node] : [];
    });
    const touched = existing.map((node) => putNode(state, { ...node, isDrained: true }));
    return done([...touched, ...refreshClusters(state, existing, entry)]);
  },
);

/**
 * Deletes the nodes' instances and then the nodes, superseding any work in progress. With `force` the records are
 * deleted immediately, and the data stays on the hosts.
 */
const drop = rule(
  { nodes: Nodes, action: Uuid, ...DELETION_OPTIONS },
  (state, { nodes, action, force = false, retain = false }, entry) => {
    const existing = existingNodes(state, nodes);
    const touched = existing.flatMap((node) => {
      if (!state.instances.has(node.instance)) return [removeNode(state, node)];
      const gone = deleteInstance(state, node, entry, { force, retain });
      if (!state.instances.has(node.instance)) return [...gone, removeNode(state, node)];
      return [...gone, putNode(state, { ...node, ...startedWork("delete", action) })];
    });
    return done([...touched, ...refreshClusters(state, existing, entry)]);
  },
);

/** Operations on a group node that keep its existing instance. */
const Operation = Type.Enum(["reboot", "rebuild", "start", "stop"]);

/** Reboots, rebuilds, starts or stops the instances of group nodes. `work` records the purpose. */
const operate = rule(
  { nodes: Nodes, action: Uuid, work: NodeWork, operation: Operation },
  (state, { nodes, action, work, operation }, entry) => {
    const existing = existingNodes(state, nodes);
    const touched = existing.flatMap((node) => {
      const uuid = node.instance;
      const runStep = (type: "start" | "stop" | "restart" | "reinstall"): readonly Touched[] =>
        type === "reinstall"
          ? runInstanceCommand(state, "instance.reinstall", { uuid, keep_data: true }, entry)
          : runInstanceCommand(state, `instance.${type}`, { uuid }, entry);
      const steps = {
        reboot: ["start", "restart"],
        rebuild: ["stop", "reinstall", "start", "restart"],
        start: ["start"],
        stop: ["stop"],
      } as const;
      const changed = steps[operation].flatMap(runStep);
      return [...changed, putNode(state, { ...node, ...startedWork(work, action, operation) })];
    });
    return done([...touched, ...refreshClusters(state, existing, entry)]);
  },
);

/**
 * Replaces the nodes' instances; the old ones are deleted once their hosts respond. `profile`, if given, becomes the
 * nodes' profile.
 */
const recreate = rule(
  {
    nodes: Type.Array(Type.Object({ ids: Nodes, place: NodePlacement }), {
      maxItems: SCALING_GROUP_NODES_MAX,
    }),
    action: Uuid,
    work: NodeWork,
    template: NodeTemplate,
    profile: Type.Optional(Uuid),
  },
  (state, { nodes, action, work, template, profile }, entry) => {
    if (profile !== undefined && !state.profiles.has(profile))
      return refuse("not_found", { what: `the profile ${profile}` });
    const placements = new Map(nodes.flatMap(({ ids, place }) => ids.map((id) => [id, place] as const)));
    const existing = existingNodes(state, [...placements.keys()]);
    const touched = existing.flatMap((node) => {
      const place = placements.get(node.id);
      if (place === undefined) return [];
      // If no host can take a new instance, the node keeps its old one.
      if (place.host === null)
        return putFailed(state, { ...node, action, updatedAt: entry.at }, place.failure);
      const gone = deleteInstance(state, node, entry);
      const lives = node.lives + 1;
      const recreated: GroupNode = {
        ...node,
        ...startedWork(work, action, "recreate"),
        profile: profile ?? node.profile,
        lives,
        instance: deterministicId("instance", node.id, lives),
        updatedAt: entry.at,
      };
      return [...gone, ...createNodeInstance(state, recreated, { template, place }, entry)];
    });
    return done([...touched, ...refreshClusters(state, existing, entry)]);
  },
);

/** Records the outcome of node operations as observed by the leader. Stale reports are ignored. */
const finished = rule(
  {
    nodes: Type.Array(
      Type.Object({ id: Uuid, instance: Uuid, failure: Type.Union([ReasonText, Type.Null()]), port: Port }),
      { maxItems: SCALING_GROUP_NODES_MAX },
    ),
  },
  (state, { nodes }, entry) => {
    const existing = nodes.flatMap(({ id, instance, failure, port = null }) => {
      const node = state.groupNodes.get(id);
      return node?.instance === instance && node.work !== null
        ? [{ node, work: node.work, failure, port }]
        : [];
    });
    const touched = existing.flatMap(({ node, work, failure, port }) => {
      if (failure === null && work === "delete") return [removeNode(state, node)];
      if (failure !== null) return putFailed(state, { ...node, updatedAt: entry.at }, failure);
      const { noun } = WORK_LABELS[work];
      const what = work === "operate" ? `${noun} '${node.operation}'` : noun;
      const updated = putNode(state, {
        ...node,
        work: null,
        port,
        // A node that was drained for this work serves again at once, while the action goes on to the next.
        ...(node.leaving === node.action && { leaving: null }),
        status: "active",
        reason: `${what} succeeded`,
        createdAt: node.createdAt ?? entry.at,
        updatedAt: entry.at,
      });
      // The instance is running, so its disks exist.
      return node.operation !== "stop"
        ? [updated, ...runInstanceCommand(state, "instance.made", { uuid: node.instance }, entry)]
        : [updated];
    });
    const own = existing.map(({ node }) => node);
    return done([...touched, ...afterStatusChange(state, own, entry)]);
  },
);

/** Records the observed health status of idle group nodes. */
const recordHealth = rule(
  {
    nodes: Type.Array(Type.Object({ id: Uuid, status: GroupNodeStatus, reason: ReasonText, port: Port }), {
      maxItems: SCALING_GROUP_NODES_MAX,
    }),
  },
  (state, { nodes }, entry) => {
    const changed = nodes.flatMap(({ id, ...reported }) => {
      const node = state.groupNodes.get(id);
      if (node === undefined || node.work !== null) return [];
      const { status, reason, port } = { port: node.port, ...reported };
      const hasChanged = node.status !== status || node.reason !== reason || node.port !== port;
      return hasChanged ? [{ ...node, status, reason, port }] : [];
    });
    const touched = changed.map((node) => putNode(state, node));
    return done([...touched, ...afterStatusChange(state, changed, entry)]);
  },
);

/** Updates the groups of nodes whose status has changed. A step that a former leader planned before must not apply. */
function afterStatusChange(
  state: RegistryState,
  nodes: readonly GroupNode[],
  entry: EntryContext,
): readonly Touched[] {
  const groups = [...new Set(nodes.map(({ cluster }) => cluster))];
  return [...groups.flatMap((id) => voidPlannedSteps(state, id)), ...refreshClusters(state, nodes, entry)];
}

/** Fails the enclosing job if the group node is in error. */
const conclude = rule({ id: Uuid }, ({ groupNodes }, { id }) => {
  const node = groupNodes.get(id);
  return node?.status === "error" ? refuse("elastic_refused", { reason: node.reason }) : done([]);
});

export const groupNodeRules = {
  "elasticnode.create": create,
  "elasticnode.adopt": adopt,
  "elasticnode.set": set,
  "elasticnode.drain": drain,
  "elasticnode.drained": drained,
  "elasticnode.delete": drop,
  "elasticnode.operate": operate,
  "elasticnode.recreate": recreate,
  "elasticnode.finished": finished,
  "elasticnode.found": recordHealth,
  "elasticnode.conclude": conclude,
};

const NODE_DEFAULTS = {
  cluster: null,
  index: -1,
  lives: 1,
  region: null,
  zone: null,
  port: null,
  leaving: null,
  tainted: false,
  updatedAt: null,
} as const;

function validateNewNode(
  { groupNodes, profiles }: RegistryState,
  { id, profile, metadata }: Pick<GroupNode, "id" | "profile" | "metadata">,
) {
  if (!profiles.has(profile)) return refuse("not_found", { what: `the profile ${profile}` });
  if (groupNodes.has(id)) return refuse("elastic_refused", { reason: `There is a node ${id} already.` });
  if (groupNodes.size >= ALL_GROUP_NODES_MAX)
    return refuse("limit_reached", { what: "instances in all scaling groups", limit: ALL_GROUP_NODES_MAX });
  return checkFreeFormSize({ metadata });
}

export function stopNodeInstance(
  state: RegistryState,
  uuid: string,
  entry: EntryContext,
): readonly Touched[] {
  const instance = state.instances.get(uuid);
  const grace_s = (instance && stopTimeoutOf(state, instance)) ?? STOP_S_DEFAULT.group;
  return runInstanceCommand(state, "instance.stop", { uuid, grace_s }, entry);
}

function deleteInstance(
  state: RegistryState,
  { instance: uuid }: GroupNode,
  entry: EntryContext,
  options: { readonly force?: boolean; readonly retain?: boolean } = {},
): readonly Touched[] {
  return [
    ...stopNodeInstance(state, uuid, entry),
    ...runInstanceCommand(state, "instance.delete", { uuid, ...options }, entry),
  ];
}

export function removeNode(state: RegistryState, { id }: GroupNode): Touched {
  state.groupNodes.delete(id);
  return recordDeleted(GROUP_NODES_TOPIC, id);
}

function refreshClusters(
  state: RegistryState,
  nodes: readonly GroupNode[],
  { at }: EntryContext,
): readonly Touched[] {
  const clusters = new Set(nodes.map(({ cluster }) => cluster));
  return [...clusters].flatMap((cluster) => refreshClusterStatus(state, cluster, at));
}
