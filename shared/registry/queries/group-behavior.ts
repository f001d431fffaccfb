import type { BehaviorField, RestartPolicy } from "#shared/registry/records/desired-state.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { groupNodeOf } from "./scaling-groups.ts";

/** What a scaling group does without being asked, in the fields of a manifest. */
export interface GroupBehavior {
  readonly exclusive: boolean;
  readonly restart: RestartPolicy;
  readonly auto_replace: boolean;
}

export const DEFAULT_BEHAVIOR: GroupBehavior = { exclusive: false, restart: "always", auto_replace: true };

/** The behavior of a group that is not reconciled, which every group had up to 0.4.0. */
export const SCRIPTED_BEHAVIOR = { exclusive: true, restart: "on-failure", auto_replace: false } as const;

export function behaviorOf(group: Pick<ScalingGroup, "desiredState"> | undefined): GroupBehavior {
  if (group?.desiredState === undefined) return SCRIPTED_BEHAVIOR;
  const { isExclusive, restart, autoReplace, inherited = [] } = group.desiredState;
  const fallback = <F extends BehaviorField>(field: F): GroupBehavior[F] =>
    (inherited.includes(field) ? SCRIPTED_BEHAVIOR : DEFAULT_BEHAVIOR)[field];
  return {
    exclusive: isExclusive ?? fallback("exclusive"),
    restart: restart ?? fallback("restart"),
    auto_replace: autoReplace ?? fallback("auto_replace"),
  };
}

/** Whether an instance's host starts it again after it has exited with code 0. */
export function restartsAlways(
  state: Pick<RegistryState, "instances" | "groupNodes" | "scalingGroups">,
  instance: string,
): boolean {
  const group = state.scalingGroups.get(groupNodeOf(state, instance)?.cluster ?? "");
  return behaviorOf(group).restart === "always";
}
