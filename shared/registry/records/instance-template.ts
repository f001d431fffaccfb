import { Type, type Static } from "typebox";

import { isRecord } from "#shared/lib/json.ts";
import { BackupInterval } from "#shared/model/instance-backups.ts";
import { DiskFormat } from "#shared/model/instance-reports.ts";
import {
  INSTANCE_DISKS_MAX,
  INSTANCE_MIB_MAX,
  INSTANCE_NICS_MAX,
  INSTANCE_TEXT_CHARS_MAX,
} from "#shared/registry/limits.ts";
import { levelGatedValues, valuesSince } from "#shared/registry/reducers/level-gated-values.ts";
import {
  INSTANCE_FIELDS,
  INSTANCE_OPTIONS,
  GatedInstanceKind,
  InstanceNic,
  OPTION_LEVELS,
} from "./instance.ts";
import { Tags } from "./shared-field-schemas.ts";
import { byMountPath } from "#shared/model/container-mounts.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";

const Text = Type.String({ minLength: 1, maxLength: INSTANCE_TEXT_CHARS_MAX });
const { env, ...options } = INSTANCE_OPTIONS;

/** The fields of full templates that have the same name and form in a `muster.instance` profile. */
export const TemplateSettings = Type.Partial(
  Type.Object({
    ...options,
    spindles: Type.With(INSTANCE_FIELDS.spindles, {
      description: "Disk I/O load. Default: the number of disks.",
    }),
    disk_names: Type.Array(InstanceNic.properties.name, {
      maxItems: INSTANCE_DISKS_MAX,
      description: "The name of each disk, or null.",
    }),
    volumes: byMountPath(
      Type.Integer({ minimum: 1, maximum: INSTANCE_MIB_MAX }),
      INSTANCE_DISKS_MAX,
      "Sizes of a container's volumes in MiB, by path.",
    ),
    disk_format: Type.With(DiskFormat, { description: "qcow2 for a VM's disk files. Default: raw." }),
    nics: Type.Array(
      Type.Partial(
        Type.Object({ network: InstanceNic.properties.uuid, link: Text, mode: Text, vlan: Text, name: Text }),
        {
          additionalProperties: false,
        },
      ),
      {
        maxItems: INSTANCE_NICS_MAX,
        description:
          "NICs: maps with network, link, mode, vlan and name. Each instance gets its own addresses.",
      },
    ),
    backup_interval_h: Type.With(BackupInterval, { description: "Hours between scheduled backups." }),
    tags: Type.With(Tags, { description: "Tags of each instance." }),
    auto_balance: Type.Boolean({ description: "Whether an instance restarts elsewhere if its host fails." }),
  }),
);
export type TemplateSettings = Readonly<Static<typeof TemplateSettings>>;
export const TEMPLATE_SETTING_NAMES = Object.keys(TemplateSettings.properties) as (keyof TemplateSettings)[];

/** Template for the instances of group nodes; see `Instance` for the fields. A NIC names its network by UUID. */
export const NodeTemplate = Type.Object({
  kind: GatedInstanceKind,
  system: INSTANCE_FIELDS.system,
  memory: INSTANCE_FIELDS.memory,
  vcpus: INSTANCE_FIELDS.vcpus,
  params: INSTANCE_FIELDS.params,
  /** Since level 4: no profile has variables before. */
  env,
  /** Sizes of a group node's disks, in MiB. */
  disks: Type.Array(Type.Integer({ minimum: 1, maximum: INSTANCE_MIB_MAX }), {
    maxItems: INSTANCE_DISKS_MAX,
  }),
  disk_template: valuesSince(
    { plain: SINCE.fullTemplates },
    Type.Enum(["diskless", "file", "sharedfile", "plain"]),
  ),
  ...TemplateSettings.properties,
});
export type NodeTemplate = Readonly<Static<typeof NodeTemplate>>;

/** Returns the rules level from which a template's setting takes effect. Older agents drop it silently. */
export function levelOfSetting(name: string): number {
  return Math.max(SINCE.fullTemplates, OPTION_LEVELS.get(name) ?? 0);
}

const BASIC_PROPERTIES = new Set(["system", "memory", "vcpus", "disks", "params", "env"]);

/** Returns what older agents cannot read in a profile's spec, with the rules levels that introduced it. */
export function laterPropertiesOf(spec: {
  readonly type?: unknown;
  readonly properties?: unknown;
}): readonly (readonly [what: string, level: number])[] {
  const { type, properties } = spec;
  if (type !== "muster.instance" || !isRecord(properties)) return [];
  const later = Object.keys(properties).filter((name) => !BASIC_PROPERTIES.has(name));
  return [
    ...later.map((name) => [name, levelOfSetting(name)] as const),
    // A profile may hold a number as text.
    ...levelGatedValues(INSTANCE_FIELDS.vcpus, Number(properties["vcpus"] ?? 1)),
    ...levelGatedValues(options.container_port, properties["container_port"]),
    ...levelGatedValues(env, properties["env"]),
  ];
}
