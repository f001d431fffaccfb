import { Type, type Static, type TNever, type TProperties, type TSchema, type TString } from "typebox";

import {
  IMAGE_BLOBS_MAX,
  IMAGE_REFERENCE,
  ImageCommand,
  ImageFile,
  ImageUrl,
  KernelArgs,
  LAYERED_FIELDS,
} from "#shared/model/images.ts";
import {
  ENVIRONMENT_VARIABLES_MAX,
  VARIABLE_REFERENCES,
  VariableName,
  VariableText,
} from "#shared/model/instance-environment.ts";
import { DiskTemplate, InstanceKind } from "#shared/model/instance-reports.ts";
import * as limits from "#shared/registry/limits.ts";
import {
  CommandWord,
  INSTANCE_FIELDS,
  INSTANCE_OPTIONS,
  InstanceNic,
} from "#shared/registry/records/instance.ts";
import { Tags } from "#shared/registry/records/shared-field-schemas.ts";
import {
  FIELD_TRAITS,
  fieldsWith,
  type FieldTraits,
  type FieldWith,
  type InstanceField,
} from "#shared/model/instance-fields.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { BackupInterval } from "#shared/model/instance-backups.ts";
import { byMountPath, FILE_CONTENTS, FILES_MAX } from "#shared/model/container-mounts.ts";
import { Vcpus } from "#shared/model/vcpus.ts";
import { ContainerPort } from "#shared/model/container-network.ts";
import { Health } from "#shared/model/health.ts";
import { HttpsSpec } from "#shared/model/https.ts";
import { Size, VolumesSpec } from "./manifest-volumes.ts";

// The descriptions of images, instances and scaling groups. A manifest and the native API share them.

/** Adds a description. For a union or a pattern, it completes "must be …" in error messages. */
export const about = <T extends TSchema>(schema: T, description: string): T => ({ ...schema, description });
/** An object whose fields are all optional, and which has no others. */
export const fields = <T extends TProperties>(properties: T) =>
  Type.Partial(Type.Object(properties), { additionalProperties: false });
/** A map from names to objects. `names` completes "must be …" in the error for an invalid name. */
export const byName = <T extends TSchema>(key: TString, value: T, names: string, maxProperties: number) =>
  Type.Record(key, value, {
    additionalProperties: false,
    maxProperties,
    propertyNames: { description: names },
  });

/** Limit on the entries of a map with values of any form. More would exceed the limit on its size anyway. */
export const FREE_FORM_ENTRIES = { maxProperties: 8192 };

export const Name = Type.String({ minLength: 1, maxLength: 253 });
const Text = Type.String({ minLength: 1, maxLength: limits.INSTANCE_TEXT_CHARS_MAX });
const ImageReference = Type.String({
  pattern: String.raw`^[\w.+-]{1,64}$|${IMAGE_REFERENCE.source}.{1,1024}$`,
  description: "the name of an image, NAME+VERSION, or a source such as docker://nginx:1.27",
});

const FileSource = Type.Union(
  [
    Type.String({ minLength: 1, maxLength: 4096 }),
    fields({
      path: about(Type.String({ minLength: 1 }), "a local file, relative to the manifest"),
      url: about(ImageUrl, "an http or https URL without a login, from which hosts download the file"),
      checksum: Type.String({
        pattern: "^(?:[Ss][Hh][Aa](?:256|512):)?(?:[0-9A-Fa-f]{64}){1,2}$",
        description: "a SHA-256 in hex or, with a URL, a SHA-512",
      }),
      name: about(ImageFile.properties.name, "a file name without a directory"),
    }),
  ],
  { description: "the path of a local file, or a map with path, url or checksum" },
);
export type FileSource = Static<typeof FileSource>;

export const ImageSpec = fields({
  kind: about(InstanceKind, "What the image holds. Default: process."),
  command: about(ImageCommand, "The program and its arguments. A program's files are in /run/image."),
  file: FileSource,
  kernel: FileSource,
  initrd: FileSource,
  kernel_args: about(KernelArgs, "printable ASCII text"),
  ...LAYERED_FIELDS,
  blobs: Type.Array(FileSource, {
    minItems: 1,
    maxItems: IMAGE_BLOBS_MAX,
    description:
      "The configuration and layers of a pulled image, whose file is its OCI manifest. An export writes this.",
  }),
});
export type ImageSpec = Static<typeof ImageSpec>;

const Variables = Type.Record(
  VariableName,
  Type.Union([VariableText, ...VARIABLE_REFERENCES], {
    description:
      "text, or a map with one of secret, secret_file, database and address; the last two may have a field: host or port, or a database's user or password",
  }),
  {
    additionalProperties: false,
    maxProperties: ENVIRONMENT_VARIABLES_MAX,
    propertyNames: {
      description:
        "a variable name that muster does not set itself, as it does PORT, INSTANCE_NAME and DISK_0_PATH",
    },
  },
);

/** For the CLI, which checks the lines of an `env_file`. */
export const VARIABLE_RULES = { name: VariableName, text: VariableText };

const LocalPath = Type.String({ minLength: 1, maxLength: 4096 });
const EnvFile = Type.Union(
  [
    LocalPath,
    Type.Object(
      {
        path: LocalPath,
        required: Type.Optional(Type.Boolean()),
        format: Type.Optional(Type.Literal("raw")),
      },
      { additionalProperties: false },
    ),
  ],
  { description: "the path of a local file, or a map with path and, if needed, required and format" },
);
const EnvFiles = Type.Union([...EnvFile.anyOf, Type.Array(EnvFile, { maxItems: 16 })], {
  description: "the path of a local file, a map with path and required, or a list of up to 16 of those",
});

const Nic = fields({
  network: about(Name, "The network that the NIC is in."),
  ip: about(Text, "Default: a free address of the network."),
  mac: about(InstanceNic.properties.mac, "a MAC address in lower case, such as aa:00:00:12:34:56"),
  link: about(Text, "The host's bridge, if it is not the network's."),
  mode: Text,
  vlan: Text,
  name: Text,
});
export type NicSpec = Static<typeof Nic>;

const Disk = Type.Union(
  [...Size.anyOf, Type.Object({ size: Size, name: Text }, { additionalProperties: false })],
  {
    description: "a size such as 10G, or a map with size and name",
  },
);

const INSTANCE_SPEC = {
  image: ImageReference,
  memory: Size,
  min_memory: Size,
  vcpus: Vcpus,
  spindles: INSTANCE_FIELDS.spindles,
  disks: Type.Array(Disk, { maxItems: limits.INSTANCE_DISKS_MAX }),
  volumes: VolumesSpec,
  disk_template: about(DiskTemplate, "Default: file, or diskless without disks. Cannot be changed."),
  disk_format: Type.Enum(["raw", "qcow2"], { description: "Cannot be changed." }),
  nics: Type.Array(Nic, { maxItems: limits.INSTANCE_NICS_MAX, description: "Default: one NIC." }),
  ...INSTANCE_OPTIONS,
  entrypoint: Type.Union([...INSTANCE_OPTIONS.entrypoint.anyOf, CommandWord], {
    description:
      "a program and its arguments, as a list or as text, which replace the image's ENTRYPOINT and CMD",
  }),
  user: about(INSTANCE_OPTIONS.user, "a name or an ID from the image, as USER or USER:GROUP"),
  stop_timeout_s: about(
    INSTANCE_OPTIONS.stop_timeout_s,
    `the seconds from the request to stop until the kill, from 1 to ${limits.INSTANCE_GRACE_S_MAX}`,
  ),
  container_port: ContainerPort,
  files: byMountPath(
    Type.Union([Type.String({ minLength: 1, maxLength: 4096 }), ...FILE_CONTENTS], {
      description: "the path of a local file, or a map with one of text, base64 and secret",
    }),
    FILES_MAX,
    "A container's read-only files, by path.",
  ),
  env: Variables,
  env_file: EnvFiles,
  params: Type.Record(
    Type.String({ pattern: `^.{1,${limits.INSTANCE_TEXT_CHARS_MAX}}$` }),
    Type.String({ maxLength: limits.INSTANCE_LONG_PARAM_CHARS_MAX }),
    {
      additionalProperties: false,
      maxProperties: limits.INSTANCE_PARAMS_MAX,
      description: "Parameters of the image. A program gets them as OSP_NAME.",
    },
  ),
  health: Health,
  https: HttpsSpec,
  backup_interval_h: about(
    BackupInterval,
    "Hours between scheduled backups of the disks and volumes; 0 if they need none. Default: 24 for a new program or container; a VM has none.",
  ),
  tags: Tags,
  auto_balance: Type.Boolean({
    description: "Whether it restarts elsewhere if its host fails. Default: true.",
  }),
  state: Type.Enum(["up", "down", "offline"], {
    description: "Default: up for a new instance, else unchanged.",
  }),
  host: about(Name, "Where a new instance is placed."),
  group: about(Name, "The host group in which a new instance is placed."),
  replica_host: about(Name, "Where a new instance's disk replica is placed."),
} satisfies Record<InstanceField, TSchema>;
export const InstanceSpec = fields(INSTANCE_SPEC);
export type InstanceSpec = Static<typeof InstanceSpec>;

/** Fails to compile if a field of the spec has no traits. */
const TRAITS: Readonly<Record<keyof InstanceSpec, FieldTraits>> = FIELD_TRAITS;

export const WHY_NOT_IN_GROUPS: ReadonlyMap<string, string> = new Map(
  Object.entries(TRAITS).flatMap(([field, { inGroup }]) =>
    typeof inGroup === "string" ? [[field, inGroup] as const] : [],
  ),
);
const NOT_IN_GROUPS = Object.fromEntries(
  [...WHY_NOT_IN_GROUPS].map(([field, why]) => [
    field,
    Type.Never({ description: `omitted, because ${why}` }),
  ]),
) as Record<FieldWith<"inGroup", string>, TNever>;

/** The fields of a scaling group that describe its instances. */
export const TEMPLATE_SPEC = {
  ...pickFields(INSTANCE_SPEC, fieldsWith("inGroup", true)),
  spindles: about(INSTANCE_SPEC.spindles, "Default: the number of disks."),
  disk_template: about(DiskTemplate, "Default: file, or diskless without disks. Not drbd."),
  disk_format: about(INSTANCE_SPEC.disk_format, "Default: raw."),
  nics: about(INSTANCE_SPEC.nics, "Default: none. Each instance gets its own MAC and IP addresses."),
  params: Type.Record(Type.String(), Type.String(), { maxProperties: limits.INSTANCE_PARAMS_MAX }),
  group: about(Name, "The host group in which the instances are placed."),
  ...NOT_IN_GROUPS,
};
