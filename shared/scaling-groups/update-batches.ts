import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { BatchPolicy } from "./effective-policies.ts";

type BatchLimits = Pick<BatchPolicy, "minInService" | "maxSize">;

export function batchSizeOf(count: number, { minInService, maxSize }: BatchLimits): number {
  const free = count > minInService ? count - minInService : Math.ceil(count / 2);
  return Math.max(1, maxSize > 0 ? Math.min(free, maxSize) : free);
}

/** Splits a cluster's nodes into update batches, unhealthy nodes first (Senlin clusters API: batch). */
export function batchesOf(
  nodes: readonly GroupNode[],
  limits: BatchLimits,
): readonly (readonly GroupNode[])[] {
  const healthRank = ({ status }: GroupNode): number => Number(status === "active");
  const order = nodes.toSorted((a, b) => healthRank(a) - healthRank(b));
  const size = batchSizeOf(nodes.length, limits);
  return Array.from({ length: Math.ceil(order.length / size) }, (_, i) =>
    order.slice(i * size, (i + 1) * size),
  );
}
