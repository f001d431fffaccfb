import { byText } from "#shared/lib/canonical-json.ts";
import { isRecord } from "#shared/lib/json.ts";
import type { ContainerFiles } from "#shared/model/container-mounts.ts";
import type { NetworkFields } from "#shared/model/container-network.ts";
import type { Environment } from "#shared/model/instance-environment.ts";
import type { VolumeUses } from "#shared/model/volume-mounts.ts";
import { volumeUsesOf, withoutVolumes } from "#shared/registry/queries/instance-volumes.ts";
import { optionsOf, type Instance } from "#shared/registry/records/instance.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { ownGroups, ownStandaloneInstances, ownTasks, type Deployer } from "./own-objects.ts";

// Reads the records of workloads under the names of their spec's fields, so that ./field-limits.ts can compare them.

type State = Readonly<RegistryState>;

interface Nic {
  readonly network?: string | null;
  readonly link?: string | null;
  readonly mode?: string | null;
  readonly vlan?: string | null;
}

/** The values have the form of their records. A field that a deployer may change freely can be missing. */
export interface WorkloadFields extends NetworkFields {
  readonly [field: string]: unknown;
  readonly image?: string;
  readonly env?: Environment;
  readonly files?: ContainerFiles;
  readonly volumes?: VolumeUses;
  /** A profile may hold a number. */
  readonly params?: Readonly<Record<string, string | number>>;
  readonly nics?: readonly Nic[];
}

export function fieldsOfInstance(instance: Instance): WorkloadFields {
  const { system: image, disks, nics, params, https, tags } = instance;
  return {
    ...optionsOf(instance),
    image,
    disks: withoutVolumes(disks),
    volumes: volumeUsesOf(instance),
    disk_template: instance.diskTemplate,
    disk_format: instance.diskFormat,
    nics,
    params,
    https,
    backup_interval_h: instance.backupIntervalH,
    tags,
    auto_balance: instance.autoBalance,
    state: instance.wanted,
  };
}

/** Returns a group's desired release, and then its stable one if that differs, since instances may still run it. */
export function releasesOfGroup(state: State, group: ScalingGroup): WorkloadFields[] {
  const { profile, desiredState, maxSize, metadata, config } = group;
  const policies = group.policies
    .map(({ policy, enabled, address }) => ({ policy, enabled, address: address ?? null }))
    .toSorted((a, b) => byText(a.policy, b.policy));
  return [...new Set([profile, desiredState?.stable?.profile ?? profile])].map((id) => ({
    ...fieldsOfProfile(state.profiles.get(id)?.spec ?? {}),
    https: desiredState?.https,
    max: maxSize,
    metadata,
    config,
    policies,
  }));
}

export function fieldsOfProfile(spec: Readonly<Record<string, unknown>>): WorkloadFields {
  const { type, properties } = spec;
  if (!isRecord(properties)) return { profile: spec };
  const {
    system: name,
    image = name,
    availability_zone: group,
    disks,
    disk_names: names,
    ...same
  } = properties;
  if (type !== "muster.instance") return { image: String(image), profile: spec };
  return { ...same, image: String(image), group, disks: [disks ?? [], names ?? []].flat() };
}

/** Returns all that a deployer's objects run now. */
export function deployedReleases(state: State, deployer: Deployer): WorkloadFields[] {
  return [
    ...ownGroups(state, deployer).flatMap((group) => releasesOfGroup(state, group)),
    ...ownStandaloneInstances(state, deployer).map(fieldsOfInstance),
    ...ownTasks(state, deployer).map(({ template }) => template),
  ];
}
