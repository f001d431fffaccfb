import { CPU_MODELS } from "#shared/model/cpu-models.ts";
import type { HostInstances } from "#shared/model/instance-reports.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { ClusterView } from "./cluster-view.ts";

/**
 * Returns the best CPU model that all hosts in a host's group provide, so that a new VM can migrate between them. Hosts
 * that are down count by their last reports. Hosts without KVM count only if the VM is emulated.
 */
export function sharedCpuModel(
  { registry, membership }: ClusterView,
  host: Member,
  { hvparams }: Pick<Instance, "hvparams">,
): string | undefined {
  const cpuOf = ({ peer }: Member) => membership.view(peer).report?.instances?.cpu;
  const own = cpuOf(host);
  if (own === undefined || hvparams?.["kvm_flag"] === "disabled") return undefined;
  const group = groupOf(registry, host)?.uuid;
  const others = [...registry.members.values()]
    .flatMap((one) => (groupOf(registry, one)?.uuid === group ? (cpuOf(one) ?? []) : []))
    .filter(({ emulated }) => own.emulated === true || emulated !== true);
  return CPU_MODELS.keys().find((model) => others.every(({ models }) => models.includes(model)));
}

/** Whether a host lacks a VM's default CPU model. An emulator starts any model, without the features that it lacks. */
export function lacksCpuModel(
  { cpu }: Pick<HostInstances, "cpu">,
  { cpuModel, hvparams }: Pick<Instance, "cpuModel" | "hvparams">,
): boolean {
  if (cpuModel === undefined || hvparams?.["cpu_type"] !== undefined) return false;
  return cpu !== undefined && cpu.emulated !== true && !cpu.models.includes(cpuModel);
}
