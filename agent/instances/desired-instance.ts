import { paramsOf } from "#shared/scaling-groups/profile-instance-template.ts";
import { resolveNic } from "#shared/instances/nics.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { DISK_TEMPLATES } from "#shared/model/instance-reports.ts";
import { optionsOf, type Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { DesiredInstance } from "./drivers/driver-interface.ts";
import { hvparamsInEffect } from "#shared/model/hypervisor-parameters.ts";
import { awaitsCommand } from "#shared/registry/queries/instance-owners.ts";
import { cpuLimitOf } from "#shared/model/vcpus.ts";

/** Builds the instance description that is passed to a driver on this host. */
export function desiredInstanceOf(
  state: Readonly<RegistryState>,
  self: MemberId,
  instance: Instance,
): DesiredInstance {
  const { uuid, name, system: image, memory, nics, installed } = instance;
  const host = state.members.get(self) ?? null;
  return {
    uuid,
    name,
    system: image,
    run: Math.max(instance.started, instance.restarted),
    memory: memory.max,
    vcpus: cpuLimitOf(instance),
    nics,
    resolvedNics: nics.map((nic) => resolveNic(state, host, nic)),
    params: paramsOf(state, instance),
    installed,
    ...(DISK_TEMPLATES[instance.diskTemplate].isMirrored && { isMirrored: true }),
    ...(awaitsCommand(instance) && { awaitsCommand: true }),
    ...optionsOf(instance),
    hvparams: hvparamsInEffect(instance),
  };
}
