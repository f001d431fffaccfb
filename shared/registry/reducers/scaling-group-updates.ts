import { Type, type Static } from "typebox";

import type { EpochMs } from "#shared/lib/time.ts";
import { nodeCountOf, nodeCountsOf, idleClusterStatus } from "#shared/registry/queries/scaling-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode, GroupNodeStatus, NodeWork } from "#shared/registry/records/group-node.ts";
import { Count, Peer } from "#shared/registry/records/shared-field-schemas.ts";
import { instanceRules } from "./instance.ts";
import { recordSet, type Outcome, type Touched } from "./result-types.ts";
import type { EntryContext } from "./define-command.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import { GROUP_NODES_TOPIC, SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";

/** Node status and messages for each kind of work (Senlin clusters API). */
export const WORK_LABELS: Readonly<
  Record<NodeWork, { readonly status: GroupNodeStatus; readonly noun: string; readonly failure: string }>
> = {
  create: { status: "creating", noun: "Creation", failure: "Failed in creating nodes." },
  delete: { status: "deleting", noun: "Deletion", failure: "Failed in deleting nodes." },
  update: { status: "updating", noun: "Update", failure: "Failed in updating nodes." },
  recover: { status: "recovering", noun: "Recovery", failure: "Failed in recovering nodes." },
  operate: { status: "operating", noun: "Operation", failure: "Failed in operating nodes." },
};

/** The host for a new instance with its total memory for instances (MiB), or why placement failed. */
export const NodePlacement = Type.Union([
  Type.Object({ host: Peer, memory_room: Count }),
  Type.Object({ host: Type.Null(), failure: Type.String({ maxLength: 1024 }) }),
]);
export type NodePlacement = Readonly<Static<typeof NodePlacement>>;

export function startedWork(
  work: NodeWork,
  action: string,
  operation: string | null = null,
): Pick<GroupNode, "work" | "operation" | "action" | "status" | "reason"> {
  const { status, noun } = WORK_LABELS[work];
  const what = work === "operate" ? `${noun} ${operation}` : noun;
  return { work, operation, action, status, reason: `${what} in progress` };
}

/** Marks a node as failed, along with the action working on it. The node's later state does not affect the action. */
export function putFailed(state: RegistryState, node: GroupNode, reason: string): readonly Touched[] {
  const touched = putNode(state, {
    ...node,
    work: null,
    status: "error",
    reason,
    hasFailedWork: true,
  });
  const cluster = node.cluster === null ? undefined : state.scalingGroups.get(node.cluster);
  if (cluster?.action !== node.action || cluster.failure !== null) return [touched];
  return [touched, putCluster(state, { ...cluster, failure: failureMessageOf(cluster) })];
}

/** Applies an instance command within the current log entry. Errors, such as a missing instance, are ignored. */
export function runInstanceCommand<T extends keyof typeof instanceRules>(
  state: RegistryState,
  type: T,
  body: Parameters<(typeof instanceRules)[T]["reduce"]>[1],
  entry: EntryContext,
): readonly Touched[] {
  // The cast is safe: the signature ties `body` to the rule for `type`.
  const { reduce } = instanceRules[type] as { reduce: (...all: unknown[]) => Outcome };
  const outcome = reduce(state, body, entry);
  return outcome.ok ? outcome.touched : [];
}

/** Looks up group nodes, skipping those deleted since the job was planned. */
export function existingNodes({ groupNodes }: RegistryState, ids: readonly string[]): GroupNode[] {
  return [...new Set(ids)].flatMap((id) => groupNodes.get(id) ?? []);
}

export function putNode(state: RegistryState, node: GroupNode): Touched {
  const { hasFailedWork: _over, ...recovered } = node;
  state.groupNodes.set(node.id, node.status === "error" ? node : recovered);
  return recordSet(GROUP_NODES_TOPIC, node.id);
}

export function putCluster(state: RegistryState, cluster: ScalingGroup): Touched {
  state.scalingGroups.set(cluster.id, cluster);
  return recordSet(SCALING_GROUPS_TOPIC, cluster.id);
}

/** Has the reconciler plan a group's next step again, because something that it depends on has changed. */
export function voidPlannedSteps(state: RegistryState, id: string | null): readonly Touched[] {
  const group = state.scalingGroups.get(id ?? "");
  if (!isReconciled(group)) return [];
  return [
    putCluster(state, {
      ...group,
      desiredState: { ...group.desiredState, revision: group.desiredState.revision + 1 },
    }),
  ];
}

/** Recomputes a scaling group's status and count of busy nodes after its nodes change. */
export function refreshClusterStatus(
  state: RegistryState,
  id: string | null,
  at: EpochMs,
): readonly Touched[] {
  const existing = id === null ? undefined : state.scalingGroups.get(id);
  if (existing === undefined) return [];
  const { action } = existing;
  const { active, working, draining, spares } = nodeCountsOf(state, existing);
  const count = nodeCountOf(state, existing.id);
  const { status, reason } = action === null ? idleClusterStatus(existing, active) : existing;
  const createdAt = existing.createdAt ?? (status === "active" ? at : null);
  const next = {
    ...existing,
    working,
    status,
    reason,
    createdAt,
    draining,
    hasSpares: spares > 0 && count > existing.desired,
  };
  const fields = ["working", "status", "reason", "draining", "hasSpares"] as const;
  return fields.every((field) => next[field] === existing[field]) ? [] : [putCluster(state, next)];
}

function failureMessageOf({ status }: ScalingGroup): string {
  const work = Object.values(WORK_LABELS).find((labels) => labels.status === status);
  return (work ?? WORK_LABELS.create).failure;
}
