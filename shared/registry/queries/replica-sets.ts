import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

export function hasNode(set: Pick<ReplicaSet, "nodes"> | undefined, node: string): boolean {
  return set?.nodes.some(({ uuid }) => uuid === node) === true;
}
