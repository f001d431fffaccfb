import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Whether a node's group keeps working without the node's host. */
export function hasActiveSiblingElsewhere(state: Readonly<RegistryState>, node: GroupNode): boolean {
  const hostOf = ({ instance }: GroupNode) => state.instances.get(instance)?.host;
  const siblings = node.cluster === null ? [] : nodesOfCluster(state, node.cluster);
  return siblings.some((one) => one.status === "active" && hostOf(one) !== hostOf(node));
}
