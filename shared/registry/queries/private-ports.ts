import type { RegistryState } from "#shared/registry/state.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { groupNodeOf } from "./scaling-groups.ts";

/**
 * Whether the ports that muster chooses for an instance are private. A workload from before that level keeps listening
 * on all of its host's addresses, until it gets `uses` or a list of ports.
 */
export function hasPrivatePorts(state: Readonly<RegistryState>, instance: Instance): boolean {
  if (Array.isArray(instance.container_port) || instance.uses !== undefined) return true;
  return isNewWorkload(state, instance);
}

/** Whether an instance's scaling group, or else the instance itself, was created at rules level 6. */
export function isNewWorkload(state: Readonly<RegistryState>, instance: Instance): boolean {
  const group = state.scalingGroups.get(groupNodeOf(state, instance.uuid)?.cluster ?? "");
  return isCreatedAtLevelSix(state, group?.initAt ?? instance.createdAt);
}

/** Whether the cluster had rules level 6 when a workload was created. Defaults of that level reach no older one. */
export function isCreatedAtLevelSix(state: Readonly<RegistryState>, createdAt: number): boolean {
  return createdAt > (state.cluster?.openPortsUntil ?? -1);
}
