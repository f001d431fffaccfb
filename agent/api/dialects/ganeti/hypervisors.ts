import type { Queries } from "#agent/api/ports.ts";
import { availableImages } from "#shared/instances/image-offers.ts";
import { hvparamsInEffect, parametersOf, typedParameters } from "#shared/model/hypervisor-parameters.ts";
import { INSTANCE_KINDS, type InstanceKind } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

/** Ganeti's hypervisor name for each instance kind. Clients reject other names. */
export const HYPERVISORS = {
  process: "chroot",
  vm: "kvm",
  container: "lxc",
  fake: "fake",
} as const satisfies Record<InstanceKind, string>;

export function availableHypervisors(queries: Pick<Queries, "registry" | "membership">): readonly string[] {
  const kinds = new Set(availableImages(queries).values());
  const known = [...kinds].map((kind) => HYPERVISORS[kind]).sort();
  return known.length === 0 ? [HYPERVISORS.fake] : known;
}

export function hvparamsOf(instance: Pick<Instance, "kind" | "hvparams" | "cpuModel">) {
  return INSTANCE_KINDS[instance.kind].isVm ? typedParameters(parametersOf(hvparamsInEffect(instance))) : {};
}
