import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { actingPolicies, type Health } from "./acting.ts";

/** Minimum time between two attempts to recover a node. */
const PATIENCE_S_MIN = 5;

/** A node that must be recovered under its cluster's health policy. */
export interface Patient {
  readonly node: ElasticNode;
  readonly recovery: Health["recovery"];
}

/** Returns the failed nodes of clusters with no action in progress, except recently created or updated ones. */
export function patients(state: Readonly<RegistryState>, nowMs: number): readonly Patient[] {
  const healing = new Map(
    [...state.elasticClusters.values()].flatMap((cluster) => {
      if (cluster.policies.length === 0 || cluster.action !== null) return [];
      const { health } = actingPolicies(state, cluster);
      return health === null ? [] : [[cluster.id, health] as const];
    }),
  );
  if (healing.size === 0) return [];
  return [...state.elasticNodes.values()].flatMap((node) => {
    const health = node.cluster === null ? undefined : healing.get(node.cluster);
    if (health === undefined || node.work !== null || node.status !== "error") return [];
    const restsMs = nowMs - (node.updatedAt ?? node.initAt);
    return restsMs < Math.max(health.patienceS, PATIENCE_S_MIN) * 1000
      ? []
      : [{ node, recovery: health.recovery }];
  });
}
