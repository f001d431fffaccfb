import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isReplaced } from "./scaling-groups.ts";
import { nodeIdOf } from "./instance-owners.ts";

/**
 * Whether the host retains the files of an instance that it deletes. It erases them only if a user has asked to delete
 * that instance or its whole scaling group, outside a manifest.
 */
export function retainsFiles(state: Readonly<RegistryState>, instance: Instance): boolean {
  if (instance.retainsFiles === true || isReplaced(state, instance)) return true;
  const id = nodeIdOf(instance);
  if (id === undefined) return false;
  const node = state.groupNodes.get(id);
  // A group forgets a node at once if its host is down.
  if (node === undefined) return instance.deleting === true;
  return node.work === "delete" && state.scalingGroups.get(node.cluster ?? "")?.status !== "deleting";
}
