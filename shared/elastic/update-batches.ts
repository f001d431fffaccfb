import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import type { BatchPolicy } from "./effective-policies.ts";

/** Splits a cluster's nodes into update batches, unhealthy nodes first (Senlin clusters API: batch). */
export function batchesOf(
  nodes: readonly ElasticNode[],
  { minInService, maxSize }: Pick<BatchPolicy, "minInService" | "maxSize">,
): readonly (readonly ElasticNode[])[] {
  const healthRank = ({ status }: ElasticNode): number => Number(status === "active");
  const order = nodes.toSorted((a, b) => healthRank(a) - healthRank(b));
  const free = nodes.length > minInService ? nodes.length - minInService : Math.ceil(nodes.length / 2);
  const size = Math.max(1, maxSize > 0 ? Math.min(free, maxSize) : free);
  return Array.from({ length: Math.ceil(order.length / size) }, (_, i) =>
    order.slice(i * size, (i + 1) * size),
  );
}
