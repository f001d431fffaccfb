import type { Queries } from "#agent/api/ports.ts";
import { liveReportOf } from "#shared/instances/cluster-view.ts";
import {
  normalizeParameter,
  parameterError,
  parametersOf,
  typedParameters,
} from "#shared/model/hypervisor-parameters.ts";
import { INSTANCE_KINDS, type InstanceKind } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

/** Ganeti's hypervisor name for each instance kind. Clients reject other names. */
export const HYPERVISORS = {
  process: "chroot",
  vm: "kvm",
  container: "lxc",
  fake: "fake",
} as const satisfies Record<InstanceKind, string>;

/** Maps the name of each OS that some host can run to its instance kind. */
export function availableSystems(
  queries: Pick<Queries, "registry" | "membership">,
): ReadonlyMap<string, InstanceKind> {
  const found = [...queries.registry.members.keys()].flatMap(
    (peer) => liveReportOf(queries, peer)?.instances?.systems ?? [],
  );
  return new Map(found.map(({ name, kind }) => [name, kind]));
}

export function availableHypervisors(queries: Pick<Queries, "registry" | "membership">): readonly string[] {
  const kinds = new Set(availableSystems(queries).values());
  const known = [...kinds].map((kind) => HYPERVISORS[kind]).sort();
  return known.length === 0 ? [HYPERVISORS.fake] : known;
}

export function hvparamsOf({ kind, hvparams }: Pick<Instance, "kind" | "hvparams">) {
  return INSTANCE_KINDS[kind].isVm ? typedParameters(parametersOf(hvparams)) : {};
}

/** Normalizes `hvparams` for storage, or returns a validation error message. */
export function parseHvparams(
  kind: InstanceKind,
  given: Readonly<Record<string, string>>,
): Record<string, string> | string {
  const normalized = Object.fromEntries(
    Object.entries(given).map(([name, text]) => [name, normalizeParameter(name, text)]),
  );
  const [first] = Object.keys(normalized);
  if (!INSTANCE_KINDS[kind].isVm && first !== undefined) return `Unknown parameter '${first}'`;
  return parameterError(normalized) ?? normalized;
}
