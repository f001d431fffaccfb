import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { imageOfProfile } from "./profile-instance-template.ts";

/** Returns the image that a rollout is about to give a container. Its host unpacks that while the container still runs. */
export function nextImageOf(state: Readonly<RegistryState>, instance: Instance): string | null {
  if (instance.kind !== "container") return null;
  const group = state.scalingGroups.get(groupNodeOf(state, instance.uuid)?.cluster ?? "");
  const profile = group?.desiredState?.rollout ? state.profiles.get(group.profile) : undefined;
  const image = profile && imageOfProfile(profile);
  return image && image !== instance.system ? image : null;
}
