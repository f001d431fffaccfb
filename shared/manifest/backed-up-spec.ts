import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import { firmwareOf } from "#shared/instances/qemu-config.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { describeInstance } from "./instance-spec.ts";
import { compact } from "./section.ts";

type State = Readonly<RegistryState>;

/** Describes a VM for the unencrypted manifest of its backup. Of its parameters, only the firmware is included. */
export function specForBackup(registry: State, instance: Instance): Record<string, unknown> {
  const { env: _env, state: _state, nics, ...spec } = describeInstance({ registry }, instance);
  return { ...compact({ ...spec, params: firmwareOf(instance.params) }), nics };
}

/** Describes a new VM for a backup. It gets the original's MAC and IP addresses only if they are free. */
export function specFromBackup(registry: State, saved: InstanceSpec, given: InstanceSpec): InstanceSpec {
  const used = new Set(
    registry.instances.values().flatMap(({ nics }) => nics.flatMap(({ mac, ip }) => [mac, ip])),
  );
  const nics = (saved.nics ?? []).map(({ mac, ip, ...nic }) => ({
    ...nic,
    ...(mac !== undefined && !used.has(mac) && { mac }),
    ...(ip !== undefined && !used.has(ip) && { ip }),
  }));
  const { min_memory: min, disk_format: format, ...others } = saved;
  return {
    ...others,
    ...(min !== undefined && given.memory === undefined && { min_memory: min }),
    ...(format !== undefined && given.disk_template === undefined && { disk_format: format }),
    nics,
    ...given,
    params: { ...saved.params, ...given.params },
    hvparams: { ...saved.hvparams, ...given.hvparams },
  };
}
