import { nodesOfCluster } from "#shared/registry/queries/elastic-clusters.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Whether a node's group keeps working without the node's host. */
export function hasActiveSiblingElsewhere(state: Readonly<RegistryState>, node: ElasticNode): boolean {
  const hostOf = ({ instance }: ElasticNode) => state.instances.get(instance)?.host;
  const siblings = node.cluster === null ? [] : nodesOfCluster(state, node.cluster);
  return siblings.some((one) => one.status === "active" && hostOf(one) !== hostOf(node));
}
