import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { ScalingGroupSpec } from "#shared/contract/scaling-groups.ts";
import { isBalanced } from "#shared/scaling-groups/effective-policies.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { DEFAULT_BEHAVIOR, SCRIPTED_BEHAVIOR } from "#shared/registry/queries/group-behavior.ts";
import type { BehaviorField } from "#shared/registry/records/desired-state.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { requireRulesLevel } from "#shared/registry/rules-level-requirements.ts";
import { levelOfVersion } from "#shared/registry/rules-level.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";
import { invalid } from "./draft.ts";
import type { DefinedGroup } from "./group-template.ts";

// The fields `exclusive`, `restart` and `auto_replace` of a scaling group. A group from 0.4.0 inherits their values,
// and keeps each until a spec names it. Its old manifest therefore changes nothing. So does a group from 0.5.0 or
// earlier with `when_all_unhealthy`.

type State = Readonly<RegistryState>;
type Behavior = Pick<DefinedGroup, BehaviorField | "inherited" | "when_all_unhealthy">;

export function describeBehavior({ desiredState }: ScalingGroup): Behavior {
  const { isExclusive, restart, autoReplace, inherited = [], whenAllUnhealthy } = desiredState ?? {};
  return {
    ...(isExclusive && { exclusive: true }),
    ...(restart && { restart }),
    ...(autoReplace === false && { auto_replace: false }),
    ...(whenAllUnhealthy && { when_all_unhealthy: whenAllUnhealthy }),
    ...(inherited.length > 0 && { inherited }),
  };
}

/** Returns the behavior that a spec gives a reconciled group. Throws `upgrade_required` for a value that is too new. */
export function defineBehavior(registry: State, spec: ScalingGroupSpec, before: Behavior | null): Behavior {
  const inherited = before?.inherited?.filter((field) => spec[field] === undefined) ?? [];
  if (spec.restart === "on-failure") requireRulesLevel(registry, SINCE.groupBehavior, "restart: on-failure");
  if (spec.auto_replace === false) requireRulesLevel(registry, SINCE.groupBehavior, "auto_replace: false");
  if (spec.when_all_unhealthy) requireRulesLevel(registry, SINCE.groupBehavior, "when_all_unhealthy");
  const isOlder =
    before === null ? registry.level < SINCE.groupBehavior : before.when_all_unhealthy === undefined;
  const whenAllUnhealthy = spec.when_all_unhealthy ?? (isOlder ? undefined : "wait");
  return {
    ...(whenAllUnhealthy && { when_all_unhealthy: whenAllUnhealthy }),
    ...(spec.exclusive === true && { exclusive: true }),
    ...(spec.restart === "on-failure" && { restart: spec.restart }),
    ...(spec.auto_replace === false && { auto_replace: false }),
    ...(inherited.length > 0 && { inherited }),
  };
}

/** Throws unless a group that is not reconciled behaves as the spec says, and keeps doing so once it is. */
export function requireScriptedBehavior(registry: State, path: DocumentPath, spec: ScalingGroupSpec): void {
  // A leader that runs 0.5.0 would give the group the defaults as soon as the level rises.
  const mayBeReset = registry.members
    .values()
    .some(({ software_version: version }) => levelOfVersion(version) === SINCE.reconciledGroups);
  if (spec.exclusive === true && mayBeReset)
    requireRulesLevel(registry, SINCE.reconciledGroups, "exclusive scaling groups");
  if (spec.when_all_unhealthy !== undefined) {
    requireRulesLevel(registry, SINCE.groupBehavior, "when_all_unhealthy");
    throw invalid([...path, "when_all_unhealthy"], "is not for a group that Senlin's actions manage");
  }
  for (const field of ["restart", "auto_replace"] as const) {
    if (spec[field] === undefined) continue;
    const isScripted = spec[field] === SCRIPTED_BEHAVIOR[field];
    if (mayBeReset || !isScripted)
      requireRulesLevel(registry, SINCE.groupBehavior, `${field}: ${spec[field]}`);
    if (!isScripted)
      throw invalid(
        [...path, field],
        `must be ${SCRIPTED_BEHAVIOR[field]} for a group that Senlin's actions manage`,
      );
  }
}

/** Spells out the values that a group inherits, so that they would give a new group the same behavior. */
export function withInheritedValues<T extends DefinedGroup>(
  registry: State,
  cluster: ScalingGroup,
  { inherited = [], ...group }: T,
) {
  const stopsFirst = cluster.desiredState?.inherited !== undefined && !isBalanced(registry, cluster);
  return {
    ...group,
    ...pickFields(SCRIPTED_BEHAVIOR, inherited),
    ...(stopsFirst && { update: { surge: false, ...group.update } }),
  };
}

type Inheritance = Pick<Behavior, "inherited">;

/** Returns the fields that a group stops inheriting, because its new spec names them. */
export function namedFields(before: Inheritance | undefined, desired: Inheritance): BehaviorField[] {
  return before?.inherited?.filter((field) => desired.inherited?.includes(field) !== true) ?? [];
}

/** Returns the plan's lines for the inherited fields that a spec names. */
export function namedInheritedFields(before: Behavior, desired: Behavior) {
  return namedFields(before, desired).map((field) => ({
    field,
    from: `${SCRIPTED_BEHAVIOR[field]} (inherited)`,
    to: desired[field] ?? DEFAULT_BEHAVIOR[field],
  }));
}
