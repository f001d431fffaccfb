import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { WorkloadAddress } from "#shared/registry/records/address.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { instanceNamed, isStandalone } from "./instances.ts";
import { isReconciled, type ReconciledGroup } from "./reconciled-groups.ts";
import { usersOfAddresses, usersOfNames } from "./workload-references.ts";
import { clustersNamed } from "./scaling-groups.ts";

type State = Readonly<RegistryState>;

export type AddressTarget = { readonly group: ReconciledGroup } | { readonly instance: Instance };

/** Returns what `{ address: NAME }` leads to. No group may take the name of an addressed instance, so it comes first. */
export function addressTargetOf(state: State, name: string): AddressTarget | null {
  const group = clustersNamed(state, name).find(isReconciled);
  if (group !== undefined) return { group };
  const instance = standaloneNamed(state, name);
  return instance === undefined ? null : { instance };
}

export function standaloneNamed(state: State, name: string): Instance | undefined {
  const instance = instanceNamed(state, name);
  return instance?.name === name && isStandalone(instance) && !instance.deleting ? instance : undefined;
}

/** Returns a group's address, or undefined if nothing needs one. */
export function addressOfGroup(
  { addresses }: Pick<State, "addresses">,
  group: ScalingGroup,
): WorkloadAddress | undefined {
  return isReconciled(group) ? addresses.get(group.name) : undefined;
}

/** Returns why a group or an instance must keep its name and stay, or null if no other workload has its address. */
export function whyAddressIsNeeded(state: State, workload: ScalingGroup | Instance): string | null {
  const { name } = workload;
  const users = (usersOfAddresses(state).get(name) ?? []).filter((user) => user !== name);
  const target = users.length === 0 ? null : addressTargetOf(state, name);
  if (target === null || ("group" in target ? target.group : target.instance) !== workload) return null;
  const reference = usersOfNames(state).has(name) ? `${name} from uses and env` : `{ address: ${name} }`;
  return `its address is used by ${formatNameList(users)}; remove ${reference} there first`;
}
