import { groupOf } from "./host-groups.ts";
import type { HostGroup } from "#shared/registry/records/host-group.ts";
import {
  HOST_PARAMETERS_DEFAULT,
  INSTANCE_POLICY_DEFAULT,
  validateInstancePolicy,
  type HostParameters,
  type InstancePolicy,
  type InstancePolicyOverrides,
} from "#shared/registry/records/instance-policy.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type State = Pick<RegistryState, "cluster" | "groups">;

/** Returns the effective instance policy of a group, or of the cluster if no group is given. */
export function policyOf({ cluster }: State, group?: HostGroup): InstancePolicy {
  return { ...INSTANCE_POLICY_DEFAULT, ...cluster?.instancePolicy, ...group?.instancePolicy };
}

export function hostParametersOf(
  state: State,
  of: { group?: HostGroup; member?: Member } = {},
): HostParameters {
  const group = of.member === undefined ? of.group : groupOf(state, of.member);
  const { cluster } = state;
  return {
    ...HOST_PARAMETERS_DEFAULT,
    ...cluster?.hostParameters,
    ...group?.hostParameters,
    ...of.member?.hostParameters,
  };
}

/** Returns why no instance could satisfy the given policies in the cluster or some group; null if valid. */
export function validateInstancePolicies(
  { groups }: State,
  { cluster, group }: { readonly cluster: InstancePolicyOverrides; readonly group?: InstancePolicyOverrides },
): string | null {
  const inherited = { ...INSTANCE_POLICY_DEFAULT, ...cluster };
  if (group !== undefined) return validateInstancePolicy({ ...inherited, ...group });
  const error = validateInstancePolicy(inherited);
  if (error !== null) return error;
  for (const { name, instancePolicy } of groups.values()) {
    const inGroup =
      instancePolicy === undefined ? null : validateInstancePolicy({ ...inherited, ...instancePolicy });
    if (inGroup !== null) return `in the group ${name}, ${inGroup}`;
  }
  return null;
}
