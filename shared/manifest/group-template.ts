import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import {
  maskedProfileSpec,
  profileOptionsOf,
  type ProfileOptions,
} from "#shared/scaling-groups/instance-profile.ts";
import { resolveTemplate, stringifyValues } from "#shared/scaling-groups/profile-instance-template.ts";
import {
  profileType,
  propertiesOf,
  specTypeNameOf,
} from "#shared/scaling-groups/profile-policy-validation.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { pinImage } from "#shared/instances/image-offers.ts";
import { POOL } from "#shared/instances/nics.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import type { Environment } from "#shared/model/instance-environment.ts";
import {
  ENV_FILE_IS_LOCAL,
  fieldsWith,
  isSet,
  maskedSpec,
  type FieldWith,
} from "#shared/model/instance-fields.ts";
import { DISK_TEMPLATES } from "#shared/model/instance-reports.ts";
import { sortedTags } from "#shared/registry/records/shared-field-schemas.ts";
import { invalid } from "./draft.ts";
import { describeDisk, parseDisk } from "./instance-spec.ts";
import { compact, formatSize, mibOf, type Values } from "./section.ts";
import { findGroup } from "./sections/cluster-and-hosts.ts";
import { whyInvalidFiles } from "#shared/model/container-mounts.ts";
import type { Https } from "#shared/model/https.ts";
import type { UpdateSettings, WhenAllUnhealthy } from "#shared/registry/records/desired-state.ts";
import type { Health } from "#shared/model/health.ts";
import { ownVolumesIn, type VolumeUses } from "#shared/model/volume-mounts.ts";
import { describeVolumes, parseVolumes, requireVolumesExist } from "./volume-spec.ts";

// Converts between a profile, and the fields of a scaling group that describe its instances.

const INSTANCE_PROFILE = { type: "muster.instance", version: "1.0" };
export const TEMPLATE_FIELDS = fieldsWith("inGroup", true);

export interface TypedSpec {
  readonly type: string;
  readonly version: string;
  readonly properties: Values;
}

export type GroupTemplate = Readonly<Pick<InstanceSpec, FieldWith<"inGroup", true>>> & {
  readonly profile?: TypedSpec;
};

export type DefinedGroup = GroupTemplate & {
  readonly health?: Health;
  readonly update?: UpdateSettings;
  readonly exclusive?: true;
  readonly restart?: "on-failure";
  readonly auto_replace?: false;
  readonly when_all_unhealthy?: WhenAllUnhealthy;
  readonly https?: Https;
  readonly size: number;
  readonly min: number;
  readonly max: number | null;
  readonly timeout_s: number;
  readonly metadata: Values;
  readonly config: Values;
  readonly policies: Readonly<Record<string, TypedSpec & { readonly enabled?: false }>>;
};

/** Defaults are left out, so that a profile stays the same when the spec gets a new field. */
function withoutDefaults<T extends Values>(options: T, memory: unknown, diskCount: number) {
  const defaults = {
    min_memory: memory,
    spindles: diskCount,
    disk_names: Array.from({ length: diskCount }, () => null),
    disk_template:
      diskCount > 0 || isSet(ownVolumesIn(options["volumes"] as VolumeUses | undefined))
        ? "file"
        : "diskless",
    disk_format: "raw",
    container_port: 0,
    host_network: false,
    auto_balance: true,
  };
  return compact(compact(options, defaults));
}

export function profileSpecOf(group: GroupTemplate): TypedSpec {
  const {
    image,
    memory,
    min_memory,
    disks,
    volumes,
    nics,
    tags,
    group: zone,
    ...same
  } = pickFields(group, TEMPLATE_FIELDS);
  const parsed = disks?.map(parseDisk);
  const all = {
    ...same,
    system: image,
    memory: memory && mibOf(memory),
    min_memory: min_memory && mibOf(min_memory),
    disks: parsed?.map(({ size }) => size),
    disk_names: parsed?.map(({ name }) => name),
    volumes: parseVolumes(volumes),
    nics: nics?.map(({ ip: _pool, ...nic }) => nic),
    tags: tags && sortedTags(tags),
    availability_zone: zone,
  };
  return (
    group.profile ?? { ...INSTANCE_PROFILE, properties: withoutDefaults(all, all.memory, disks?.length ?? 0) }
  );
}

export function describeProfile(view: ClusterView, profile: TypedSpec): GroupTemplate {
  const known = profileType(specTypeNameOf({ ...profile }));
  // Instances have no password, so the Senlin API stores only a mask in its place.
  const { admin_pass: _ignored, ...properties } = profile.properties;
  if (known?.name !== INSTANCE_PROFILE.type) return { profile: { ...profile, properties } };
  const resolved = propertiesOf(known, { ...profile });
  const { system: image, memory, vcpus, env, params } = resolved;
  const sizes = (resolved["disks"] ?? []) as readonly number[];
  const options: ProfileOptions = withoutDefaults(profileOptionsOf(resolved), memory, sizes.length);
  const { min_memory, disk_names, volumes, availability_zone, ...same } = options;
  return {
    image: pinImage(view, String(image)).system,
    memory: formatSize(Number(memory)),
    vcpus: Number(vcpus),
    disks: sizes.map((size, at) => describeDisk({ size, name: disk_names?.[at] ?? null })),
    env: (env ?? {}) as Environment,
    params: stringifyValues(params as Values | null),
    ...same,
    ...(volumes && { volumes: describeVolumes(volumes) }),
    ...compact({ min_memory: min_memory ? formatSize(min_memory) : null, group: availability_zone }),
  };
}

/** Throws `bad_request` for a value that identical instances cannot share, and `upgrade_required` for a new field. */
export function requireSharableFields(view: ClusterView, path: DocumentPath, group: GroupTemplate): void {
  for (const [at, { mac, ip = POOL }] of (group.nics ?? []).entries())
    if (mac !== undefined || ip !== POOL)
      throw invalid(
        [...path, "nics", String(at), mac === undefined ? "ip" : "mac"],
        "must be omitted, because each instance of a scaling group gets its own addresses",
      );
  if (DISK_TEMPLATES[group.disk_template ?? "file"].isMirrored)
    throw invalid(
      [...path, "disk_template"],
      "a scaling group replaces a lost instance, so it keeps no disk replicas; use sharedfile to keep the disks",
    );
  if (isSet(group.env_file)) throw invalid([...path, "env_file"], ENV_FILE_IS_LOCAL);
  requireVolumesExist(view.registry, path, parseVolumes(group.volumes));
  const filesRule = whyInvalidFiles(group.files ?? {}, Object.keys(group.volumes ?? {}));
  if (filesRule !== null) throw invalid([...path, "files"], filesRule);
  if (group.group !== undefined && findGroup(view.registry, group.group) === undefined)
    throw invalid([...path, "group"], `the group ${group.group} does not exist`);
}

/** Throws `bad_request` for a field that the image of a valid profile rules out. */
export function requireFieldsFitImage(view: ClusterView, path: DocumentPath, profile: TypedSpec): void {
  const spec = { ...profile };
  const template = resolveTemplate(view, { type: specTypeNameOf(spec), spec });
  if (typeof template !== "string" && "rule" in template)
    throw invalid([...path, template.field], template.rule);
}

export function maskedTemplate<T extends GroupTemplate>(group: T): T {
  return { ...maskedSpec(group), ...(group.profile && { profile: maskedProfileSpec({ ...group.profile }) }) };
}
