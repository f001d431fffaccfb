import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { ScalingGroupSpec } from "#shared/contract/scaling-groups.ts";
import { behaviorOf, SCRIPTED_BEHAVIOR } from "#shared/registry/queries/group-behavior.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { invalid } from "./draft.ts";
import type { DefinedGroup } from "./group-template.ts";

// The fields of a scaling group that say what it does without being asked.

type Field = "exclusive" | "restart" | "auto_replace" | "when_all_unhealthy";

export function describeBehavior(group: ScalingGroup): Pick<DefinedGroup, Field> {
  if (group.desiredState === undefined) return {};
  const { whenAllUnhealthy = "wait" } = group.desiredState;
  return defineBehavior({ ...behaviorOf(group), when_all_unhealthy: whenAllUnhealthy });
}

/** Returns the behavior that a spec gives a reconciled group. */
export function defineBehavior(spec: Pick<ScalingGroupSpec, Field>): Pick<DefinedGroup, Field> {
  return {
    when_all_unhealthy: spec.when_all_unhealthy ?? "wait",
    ...(spec.exclusive === true && { exclusive: true }),
    ...(spec.restart === "on-failure" && { restart: spec.restart }),
    ...(spec.auto_replace === false && { auto_replace: false }),
  };
}

/** Throws unless a group that is not reconciled behaves as the spec says. */
export function requireScriptedBehavior(path: DocumentPath, spec: ScalingGroupSpec): void {
  if (spec.when_all_unhealthy !== undefined)
    throw invalid([...path, "when_all_unhealthy"], "is not for a group that Senlin's actions manage");
  for (const field of ["restart", "auto_replace"] as const)
    if (spec[field] !== undefined && spec[field] !== SCRIPTED_BEHAVIOR[field])
      throw invalid(
        [...path, field],
        `must be ${SCRIPTED_BEHAVIOR[field]} for a group that Senlin's actions manage`,
      );
}
