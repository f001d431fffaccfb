import { checkDocument } from "#shared/contract/check-document.ts";
import { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import type { SavedSettings } from "#shared/contract/saved-settings.ts";
import { firmwareOf } from "#shared/instances/qemu-config.ts";
import { isRecord, tryParseJson } from "#shared/lib/json.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { hasUnprefixedVariables } from "#shared/model/instance-environment.ts";
import { fieldsWith, invalidFields, isSet, SECRET_FIELDS } from "#shared/model/instance-fields.ts";
import { EXPORT_SPEC_CHARS_MAX, type InstanceExport } from "#shared/model/instance-reports.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { describeInstance } from "./instance-spec.ts";
import { compact, formatSize, isSame, tagCommands } from "./section.ts";
import { hasVolumes, volumeSizesOf } from "#shared/registry/queries/instance-volumes.ts";
import { uncoveredPaths } from "#shared/instances/unbacked-volumes.ts";
import { SCRATCH } from "#shared/model/volume-mounts.ts";
import { neededVolumesOf } from "./image-volumes.ts";

// An export or a backup keeps an instance's spec in two parts. The public part creates the new instance. The settings
// are stored beside the disks, and the new instance's host applies them when the disks have arrived.

type State = Readonly<RegistryState>;

const REPORTED_FIELDS = fieldsWith("exported", "report");
const SETTINGS_FIELDS = fieldsWith("exported", "files");

/** A `backup_interval_h` of 0 differs from none. */
const isStated = (value: unknown): boolean => isSet(value) || value === 0;

/** A copy of an instance must not write to the named volumes of the original. */
const withoutMounts = ({ mounts: _mounts, ...instance }: Instance): Instance => instance;

/** Describes an instance for a file or a report. Its NICs name their networks by UUID. */
function savedSpecOf(instance: Instance): InstanceSpec & SavedSettings {
  const described = describeInstance({ registry: { networks: new Map() } }, withoutMounts(instance));
  return Object.fromEntries(Object.entries(described).filter(([, value]) => value !== null));
}

export const settingsForExport = (instance: Instance): SavedSettings =>
  pickFields(savedSpecOf(instance), SETTINGS_FIELDS);
export const settingsForBackup = (instance: Instance): SavedSettings =>
  pickFields(savedSpecOf(instance), SECRET_FIELDS);

/** Returns the summary of an export that is reported to other hosts. The instance's addresses are not kept. */
export function exportOf(instance: Instance): InstanceExport {
  const summary: InstanceExport = {
    ...pickFields(instance, ["name", "system", "kind", "diskTemplate", "diskFormat"]),
    ...pickFields(instance, ["memory", "vcpus", "spindles"]),
    disks: instance.disks.map(({ size }) => size),
    ...(hasVolumes(instance) && { mounts: Object.keys(volumeSizesOf(instance.disks)) }),
    networks: instance.nics.map(({ network }) => network),
    ...firmwareOf(instance.params),
    ...(hasUnprefixedVariables(instance.env) && { needsIsolation: true }),
  };
  const { nics = [], ...own } = savedSpecOf(instance);
  const whole = { ...own, nics: nics.map(({ mac: _mac, ip: _ip, ...nic }) => nic) };
  const implied = specOfExport(summary);
  const differing = REPORTED_FIELDS.filter((field) => !isSame(whole[field], implied[field]));
  const spec = JSON.stringify(pickFields(whole, differing));
  // If the fields do not fit into a report, the import logs the values that it could not restore.
  return differing.length === 0 || spec.length > EXPORT_SPEC_CHARS_MAX ? summary : { ...summary, spec };
}

/** Describes a new instance for an export. */
export function specOfExport(found: InstanceExport): InstanceSpec {
  const {
    system: image,
    memory,
    vcpus,
    spindles,
    disks,
    networks,
    diskTemplate,
    diskFormat,
    firmware,
  } = found;
  const parsed = tryParseJson(found.spec ?? "{}");
  const reported = checkDocument(InstanceSpec, isRecord(parsed) ? pickFields(parsed, REPORTED_FIELDS) : {});
  const { mounts = [] } = found;
  const firstVolume = disks.length - mounts.length;
  return {
    image,
    memory: formatSize(memory.max),
    ...(memory.min !== memory.max && { min_memory: formatSize(memory.min) }),
    vcpus,
    spindles,
    disks: disks.slice(0, firstVolume).map(formatSize),
    volumes: Object.fromEntries(mounts.map((mount, at) => [mount, formatSize(disks[firstVolume + at] ?? 0)])),
    disk_template: diskTemplate,
    ...(diskFormat && { disk_format: diskFormat }),
    nics: networks.map((network) => compact({ network })),
    container_port: 0,
    uses: [],
    auto_balance: true,
    // The other parameters arrive with the disks, but the image is installed before that.
    ...(firmware && { params: { firmware } }),
    ...("value" in reported && reported.value),
  };
}

/** Describes an instance for the unencrypted manifest of its backup. Of its parameters, only the firmware is included. */
export function specForBackup(registry: State, instance: Instance): Record<string, unknown> {
  const described = describeInstance({ registry }, withoutMounts(instance));
  const open = [...REPORTED_FIELDS, ...SETTINGS_FIELDS].filter(
    (field) => !SECRET_FIELDS.some((secret) => secret === field),
  );
  const spec = { ...pickFields(described, open), params: firmwareOf(instance.params) };
  return { ...compact(spec), nics: described.nics };
}

/**
 * Whether a new instance has the size of the saved one. The instance policy then does not apply, as it never did to a
 * scaling group's instance.
 */
export function keepsSavedSize(given: InstanceSpec): boolean {
  return !isSet(compact(pickFields(given, ["memory", "vcpus", "spindles", "disks", "volumes", "nics"])));
}

/** Describes a new instance for a backup or an export. It gets saved MAC and IP addresses only if they are free. */
export function specFromSaved(registry: State, saved: InstanceSpec, given: InstanceSpec): InstanceSpec {
  const used = new Set(
    registry.instances.values().flatMap(({ nics }) => nics.flatMap(({ mac, ip }) => [mac, ip])),
  );
  const nics = (saved.nics ?? []).map(({ mac, ip, ...nic }) => ({
    ...nic,
    ...(mac !== undefined && !used.has(mac) && { mac }),
    ...(ip !== undefined && !used.has(ip) && { ip }),
  }));
  const { min_memory: min, disk_format: format, ...others } = saved;
  // The new instance must have exactly the saved disks.
  const volumes = given.volumes ?? saved.volumes ?? {};
  const needed = neededVolumesOf(registry, { ...saved, ...given });
  const scratch = uncoveredPaths(needed, volumes).map((path) => [path, SCRATCH] as const);
  return {
    ...others,
    ...(min !== undefined && given.memory === undefined && { min_memory: min }),
    ...(format !== undefined && given.disk_template === undefined && { disk_format: format }),
    nics,
    ...given,
    ...(isSet(volumes) && { volumes: { ...volumes, ...Object.fromEntries(scratch) } }),
    params: { ...saved.params, ...given.params },
    hvparams: { ...saved.hvparams, ...given.hvparams },
  };
}

/**
 * Returns the commands that give a new instance the saved settings. Its own values win, in maps entry by entry. `log`
 * names the settings that it cannot have.
 */
export function restoreSettings(
  registry: State,
  instance: Instance,
  saved: SavedSettings,
): { readonly commands: readonly Command[]; readonly log: readonly string[] } {
  const own = savedSpecOf(instance);
  const refused = invalidFields(registry, instance, saved);
  const entries = SETTINGS_FIELDS.flatMap((field) => {
    const [kept, given] = [saved[field], own[field]];
    if (!isStated(kept) || refused.some((one) => one.field === field)) return [];
    const value = isRecord(kept) && isRecord(given) ? { ...kept, ...given } : isStated(given) ? given : kept;
    return isSame(value, given) ? [] : [[field, value] as const];
  });
  const { tags, ...changes }: SavedSettings = Object.fromEntries(entries);
  const { uuid } = instance;
  return {
    commands: [
      ...(isSet(changes) ? [{ type: "instance.change", uuid, ...changes } as const] : []),
      ...tagCommands({ of: "instance", id: uuid }, [], tags),
    ],
    log: refused.map(({ field, rule }) => `${field} is not restored: ${rule}`),
  };
}
