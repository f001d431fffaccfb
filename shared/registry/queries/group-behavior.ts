import type { RestartPolicy } from "#shared/registry/records/desired-state.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { groupNodeOf } from "./scaling-groups.ts";
import { withInheritedBehavior } from "#shared/registry/level-6/readers.ts";

/** What a scaling group does without being asked, in the fields of a manifest. */
export interface GroupBehavior {
  readonly exclusive: boolean;
  readonly restart: RestartPolicy;
  readonly auto_replace: boolean;
}

/** The behavior of a group that is not reconciled. */
export const SCRIPTED_BEHAVIOR = { exclusive: true, restart: "on-failure", auto_replace: false } as const;

export function behaviorOf(group: Pick<ScalingGroup, "desiredState"> | undefined): GroupBehavior {
  if (group?.desiredState === undefined) return SCRIPTED_BEHAVIOR;
  const {
    isExclusive = false,
    restart = "always",
    autoReplace = true,
  } = withInheritedBehavior(group.desiredState);
  return { exclusive: isExclusive, restart, auto_replace: autoReplace };
}

/** Whether an instance's host starts it again after it has exited with code 0. */
export function restartsAlways(
  state: Pick<RegistryState, "instances" | "groupNodes" | "scalingGroups">,
  instance: string,
): boolean {
  const group = state.scalingGroups.get(groupNodeOf(state, instance)?.cluster ?? "");
  return behaviorOf(group).restart === "always";
}
