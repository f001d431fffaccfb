import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { pickFields } from "#shared/lib/pick-fields.ts";
import { parseHvparams } from "#shared/model/hypervisor-parameters.ts";
import { invalidFields, type InstanceField } from "#shared/model/instance-fields.ts";
import { DISK_TEMPLATES } from "#shared/model/instance-reports.ts";
import { INSTANCE_DISKS_MAX, INSTANCE_MIB_MAX } from "#shared/registry/limits.ts";
import { validateDiskOptions } from "#shared/registry/queries/instance-disks.ts";
import {
  NodeTemplate,
  TEMPLATE_SETTING_NAMES,
  TemplateSettings,
} from "#shared/registry/records/instance-template.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Fields, Values } from "./spec-property-resolver.ts";
import { isRecord } from "#shared/lib/json.ts";
import { MASK, withoutSecrets } from "#shared/lib/mask-secrets.ts";
import { maskedFiles } from "#shared/model/container-mounts.ts";
import { mapProfileValues } from "#shared/model/workload-values.ts";
import { mountsIn, ownVolumesIn } from "#shared/model/volume-mounts.ts";
import { whyNoNamedVolumes } from "#shared/registry/queries/instance-volumes.ts";

// The properties of a `muster.instance` profile besides its image, sizes, parameters and variables.

const ProfileOptions = Type.Partial(
  Type.Object({
    min_memory: Type.Integer({
      minimum: 0,
      maximum: INSTANCE_MIB_MAX,
      description: "Minimum memory, in MiB.",
    }),
    disk_template: Type.Enum([...NodeTemplate.properties.disk_template.enum], {
      description: "Where disks are stored. Default: file, or diskless without disks.",
    }),
    availability_zone: Type.String({ description: "Host group in which the nodes are placed." }),
    ...TemplateSettings.properties,
  }),
);
export type ProfileOptions = Readonly<Static<typeof ProfileOptions>>;

const SCHEMAS = Object.entries(ProfileOptions.properties) as [
  string,
  { type?: string; description?: string; anyOf?: { type: string }[] },
][];
const SENLIN_TYPES: Readonly<Record<string, Fields[string]["type"]>> = {
  integer: "Integer",
  boolean: "Boolean",
  object: "Map",
  array: "List",
};

export const PROFILE_OPTION_FIELDS: Fields = {
  ...Object.fromEntries(
    SCHEMAS.map(([name, { anyOf, type = anyOf?.at(-1)?.type ?? "", description = "" }]) => [
      name,
      { type: SENLIN_TYPES[type] ?? "String", description, updatable: true },
    ]),
  ),
  container_port: {
    type: "Integer",
    orList: true,
    description: "The port on which a container listens. Its port on the host is forwarded there.",
    updatable: true,
  },
};

/** Returns the options that are set among a profile's resolved properties. */
export function profileOptionsOf(properties: Values): ProfileOptions {
  const given = SCHEMAS.filter(([name]) => (properties[name] ?? null) !== null);
  return Object.fromEntries(given.map(([name]) => [name, properties[name]]));
}

export function validateProfileOptions(properties: Values): string | null {
  const [error] = Value.Errors(ProfileOptions, profileOptionsOf(properties));
  return error === undefined ? null : `The value of '${error.instancePath.slice(1)}' ${error.message}.`;
}

/** Masks the secrets in a profile's spec, its values, and the contents of its files. */
export function maskedProfileSpec(spec: Values): Values {
  const masked = withoutSecrets(mapProfileValues(spec, () => MASK));
  const [{ properties }, { properties: others }] = [spec, masked];
  return isRecord(properties) && isRecord(properties["files"]) && isRecord(others)
    ? { ...masked, properties: { ...others, files: maskedFiles(properties["files"]) } }
    : masked;
}

export interface FieldProblem {
  readonly field: InstanceField;
  readonly rule: string;
}

/** Adds a profile's options to its template, or returns the first one that its instances cannot have. */
export function withProfileOptions(
  registry: Readonly<RegistryState>,
  basic: NodeTemplate,
  options: ProfileOptions,
): NodeTemplate | FieldProblem {
  const { kind, disks, memory } = basic;
  const { min_memory: min = memory.max, disk_format, volumes = {} } = options;
  const allDisks = [...disks, ...Object.values(ownVolumesIn(volumes))];
  const diskCount = allDisks.length;
  const { disk_template = diskCount > 0 ? "file" : "diskless" } = options;
  if (diskCount > INSTANCE_DISKS_MAX)
    return { field: "volumes", rule: `must be at most ${INSTANCE_DISKS_MAX} together with the disks` };
  if (min > memory.max) return { field: "min_memory", rule: "must not be above memory" };
  const diskRule =
    diskCount > 0 && !DISK_TEMPLATES[disk_template].hasDisks
      ? "a diskless instance has no disks"
      : validateDiskOptions({
          kind,
          diskTemplate: disk_template,
          ...(disk_format && { diskFormat: disk_format }),
        });
  if (diskRule !== null) return { field: "disk_template", rule: diskRule };
  const mountRule = whyNoNamedVolumes({
    disks: disks.map(() => ({})),
    diskTemplate: disk_template,
    ...mountsIn(volumes),
  });
  if (mountRule !== null) return { field: "volumes", rule: mountRule };
  const [problem] = invalidFields(registry, { ...basic, disks: allDisks }, options);
  if (problem !== undefined) return problem;
  const hvparams = options.hvparams && parseHvparams(kind, options.hvparams);
  if (typeof hvparams === "string") return { field: "hvparams", rule: hvparams };
  const uuids = new Map(
    registry.networks.values().flatMap(({ uuid, name }) => [[uuid, uuid] as const, [name, uuid] as const]),
  );
  const unknown = options.nics?.find(({ network }) => network !== undefined && !uuids.has(network));
  if (unknown !== undefined) return { field: "nics", rule: `the network ${unknown.network} does not exist` };
  const nics = options.nics?.map(({ network, ...nic }) =>
    network === undefined ? nic : { ...nic, network: uuids.get(network) ?? network },
  );
  return {
    ...basic,
    ...pickFields(options, TEMPLATE_SETTING_NAMES),
    memory: { min, max: memory.max },
    disk_template,
    ...(hvparams && { hvparams }),
    ...(nics && { nics }),
  };
}
