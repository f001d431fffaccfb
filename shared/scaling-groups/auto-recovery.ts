import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { effectivePolicies, type HealthPolicy } from "./effective-policies.ts";
import type { NodeCondition } from "./node-observations.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";

const RECOVERY_INTERVAL_S_MIN = 5;

export interface RecoveryCandidate {
  readonly node: GroupNode;
  readonly recovery: HealthPolicy["recovery"];
}

/** Returns failed nodes of unreconciled clusters with no action in progress, unless recently created or updated. */
export function nodesToRecover(state: Readonly<RegistryState>, nowMs: number): readonly RecoveryCandidate[] {
  const healthPolicies = new Map(
    [...state.scalingGroups.values()].flatMap((cluster) => {
      if (cluster.policies.length === 0 || cluster.action !== null || isReconciled(cluster)) return [];
      const { health } = effectivePolicies(state, cluster);
      return health === null ? [] : [[cluster.id, health] as const];
    }),
  );
  if (healthPolicies.size === 0) return [];
  return [...state.groupNodes.values()].flatMap((node) => {
    const health = node.cluster === null ? undefined : healthPolicies.get(node.cluster);
    if (health === undefined || node.work !== null || node.status !== "error") return [];
    const sinceUpdateMs = nowMs - (node.updatedAt ?? node.initAt);
    return sinceUpdateMs < Math.max(health.gracePeriodS, RECOVERY_INTERVAL_S_MIN) * 1000
      ? []
      : [{ node, recovery: health.recovery }];
  });
}

/** Has the instances of silent hosts wait for their agents, instead of a health policy, until `admits` accepts them. */
export function withPacedRecovery(
  state: Readonly<RegistryState>,
  conditions: ReadonlyMap<string, NodeCondition>,
  admits: (instance: string) => boolean,
): ReadonlyMap<string, NodeCondition> {
  const waiting = [...conditions].filter(([, { node, view, awaitsAgent }]) => {
    const cluster = state.scalingGroups.get(node.cluster ?? "");
    const isUntouched = node.status === "error" && node.due === undefined && node.leaving === null;
    if (cluster === undefined || !isUntouched || awaitsAgent || view?.status !== "ERROR_nodedown")
      return false;
    return effectivePolicies(state, cluster).health?.recovery === "RECREATE" && !admits(node.instance);
  });
  if (waiting.length === 0) return conditions;
  return new Map([
    ...conditions,
    ...waiting.map(([id, one]) => [id, { ...one, awaitsAgent: true }] as const),
  ]);
}

/** Spares an instance that probably runs, is held or waits for its host, and the disks of one that only fails its health check. */
export function mayRecover(condition: NodeCondition | undefined): boolean {
  const hasDisks = (condition?.view?.instance.disks.length ?? 0) > 0;
  return (
    !condition?.awaitsAgent &&
    !condition?.awaitsHost &&
    condition?.hold === undefined &&
    !(hasDisks && condition?.seen.state === "unready")
  );
}
