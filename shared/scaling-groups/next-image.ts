import { isPreparable } from "#shared/instances/image-preparation.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { imageOfProfile } from "./profile-instance-template.ts";

type State = Readonly<RegistryState>;

/** Returns the image that a rollout is about to give an instance. Its host unpacks that while the instance still runs. */
export function nextImageOf(state: State, instance: Instance): string | null {
  const image = incomingImageOf(state, groupNodeOf(state, instance.uuid));
  return image === instance.system ? null : image;
}

/** Returns the image that a running rollout gives a node, which the host of its next instance must unpack first. */
export function incomingImageOf(state: State, node: GroupNode | undefined): string | null {
  const group = state.scalingGroups.get(node?.cluster ?? "");
  const profile = group?.desiredState?.rollout ? state.profiles.get(group.profile) : undefined;
  const image = profile && imageOfProfile(profile);
  const instance = state.instances.get(node?.instance ?? "");
  return image && instance && isPreparable(state, { kind: instance.kind, system: image }) ? image : null;
}
