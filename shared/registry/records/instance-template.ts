import { Type, type Static } from "typebox";

import { BackupInterval } from "#shared/model/instance-backups.ts";
import { DiskFormat } from "#shared/model/instance-reports.ts";
import {
  INSTANCE_DISKS_MAX,
  INSTANCE_MIB_MAX,
  INSTANCE_NICS_MAX,
  INSTANCE_TEXT_CHARS_MAX,
} from "#shared/registry/limits.ts";
import { INSTANCE_FIELDS, INSTANCE_OPTIONS, InstanceNic } from "./instance.ts";
import { Tags } from "./shared-field-schemas.ts";
import { VolumeUses } from "#shared/model/volume-mounts.ts";
import { InstanceKind } from "#shared/model/instance-reports.ts";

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
    volumes: VolumeUses,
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
  kind: InstanceKind,
  system: INSTANCE_FIELDS.system,
  memory: INSTANCE_FIELDS.memory,
  vcpus: INSTANCE_FIELDS.vcpus,
  params: INSTANCE_FIELDS.params,
  env,
  /** Sizes of a group node's disks, in MiB. */
  disks: Type.Array(Type.Integer({ minimum: 1, maximum: INSTANCE_MIB_MAX }), {
    maxItems: INSTANCE_DISKS_MAX,
  }),
  disk_template: Type.Enum(["diskless", "file", "sharedfile", "plain"]),
  ...TemplateSettings.properties,
});
export type NodeTemplate = Readonly<Static<typeof NodeTemplate>>;
