import { byText } from "#shared/lib/canonical-json.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { Router } from "#shared/registry/records/vshard-router.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export function replicaSetsByUuid({ replicaSets }: Pick<RegistryState, "replicaSets">): ReplicaSet[] {
  return [...replicaSets.values()].toSorted((a, b) => byText(a.uuid, b.uuid));
}

export function routersByUuid({ routers }: Pick<RegistryState, "routers">): Router[] {
  return [...routers.values()].toSorted((a, b) => byText(a.uuid, b.uuid));
}

export function setOfNode(
  { replicaSets }: Pick<RegistryState, "replicaSets">,
  node: string,
): ReplicaSet | undefined {
  for (const set of replicaSets.values()) if (set.nodes.some(({ uuid }) => uuid === node)) return set;
  return undefined;
}

export function hasNode(set: Pick<ReplicaSet, "nodes"> | undefined, node: string): boolean {
  return set?.nodes.some(({ uuid }) => uuid === node) === true;
}
