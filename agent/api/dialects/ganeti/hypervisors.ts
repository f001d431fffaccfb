import type { Queries } from "#agent/api/ports.ts";
import { heardFrom } from "#shared/instances/scene.ts";
import {
  meantParameter,
  parameterFault,
  parametersOf,
  typedParameters,
} from "#shared/model/hypervisor-parameters.ts";
import { INSTANCE_KINDS, type InstanceKind } from "#shared/model/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

/** What Ganeti would call that which runs an instance: readers accept only names that they know. */
export const HYPERVISORS = {
  process: "chroot",
  vm: "kvm",
  container: "lxc",
  fake: "fake",
} as const satisfies Record<InstanceKind, string>;

/** What hosts in the cluster can run, by its name. */
export function systemsNow(
  queries: Pick<Queries, "registry" | "membership">,
): ReadonlyMap<string, InstanceKind> {
  const found = [...queries.registry.members.keys()].flatMap(
    (peer) => heardFrom(queries, peer)?.instances?.systems ?? [],
  );
  return new Map(found.map(({ name, kind }) => [name, kind]));
}

/** Those that some host has. Without any it is the one that runs nothing. */
export function hypervisorsNow(queries: Pick<Queries, "registry" | "membership">): readonly string[] {
  const kinds = new Set(systemsNow(queries).values());
  const known = [...kinds].map((kind) => HYPERVISORS[kind]).sort();
  return known.length === 0 ? [HYPERVISORS.fake] : known;
}

/** All `hvparams` of an instance, or what one of its kind has that says nothing. */
export function hvparamsOf({ kind, hvparams }: Pick<Instance, "kind" | "hvparams">) {
  return INSTANCE_KINDS[kind].isMachine ? typedParameters(parametersOf(hvparams)) : {};
}

/** What somebody says, as it is kept; or what is wrong with that. */
export function hvparamsIn(
  kind: InstanceKind,
  given: Readonly<Record<string, string>>,
): Record<string, string> | string {
  const meant = Object.fromEntries(
    Object.entries(given).map(([name, text]) => [name, meantParameter(name, text)]),
  );
  const [first] = Object.keys(meant);
  if (!INSTANCE_KINDS[kind].isMachine && first !== undefined) return `Unknown parameter '${first}'`;
  return parameterFault(meant) ?? meant;
}
