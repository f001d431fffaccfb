import { DISK_TEMPLATES } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { groupNodeOf } from "./scaling-groups.ts";
import { behaviorOf } from "./group-behavior.ts";

type State = Pick<RegistryState, "instances" | "groupNodes" | "scalingGroups">;

/**
 * Whether an instance must not run beside a successor. Its host then starts it only with a quorum, and stops it without
 * one if it could fail over. Only a reconciled group replaces a lost instance, so all others keep their identity.
 *
 * This is the goal. The leader goes by what the host has confirmed: `Instance.unfencedAt`.
 */
export function needsFence(state: State, { uuid, diskTemplate, nics, migration }: Instance): boolean {
  const group = state.scalingGroups.get(groupNodeOf(state, uuid)?.cluster ?? "");
  if (group === undefined || group.desired <= 1 || behaviorOf(group).exclusive) return true;
  const { isShared, isMirrored } = DISK_TEMPLATES[diskTemplate];
  return isShared || isMirrored || nics.some(({ ip }) => ip !== null) || migration !== undefined;
}
