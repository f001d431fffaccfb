import { Value } from "typebox/value";

import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { resolveImage } from "#shared/instances/image-offers.ts";
import { Environment, ENVIRONMENT_VARIABLES_MAX } from "#shared/model/instance-environment.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import {
  INSTANCE_PARAM_CHARS_MAX,
  INSTANCE_PARAMS_MAX,
  INSTANCE_TEXT_CHARS_MAX,
  PROFILE_TEXT_CHARS_MAX,
} from "#shared/registry/limits.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Profile } from "#shared/registry/records/profile-and-policy.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { textOf, type Values } from "./spec-property-resolver.ts";
import { profileType, propertiesOf } from "./profile-policy-validation.ts";
import type { ProfileType } from "#shared/scaling-groups/spec-types/profile-types.ts";
import type { NodeTemplate } from "#shared/registry/records/instance-template.ts";
import {
  profileOptionsOf,
  validateProfileOptions,
  withProfileOptions,
  type FieldProblem,
  type ProfileOptions,
} from "./instance-profile.ts";
import { vcpusFor, whyInvalidVcpus } from "#shared/model/vcpus.ts";
import { nodeIdOf } from "#shared/registry/queries/instance-owners.ts";
import { withoutEncrypted } from "#shared/model/workload-values.ts";

/** Nova's default flavors: vCPUs, memory in MiB, disk in GiB. The first five also have the IDs 1 to 5. */
const FLAVORS: Readonly<Record<string, readonly [vcpus: number, memory: number, disk: number]>> = {
  "m1.tiny": [1, 512, 1],
  "m1.small": [1, 2048, 20],
  "m1.medium": [2, 4096, 40],
  "m1.large": [4, 8192, 80],
  "m1.xlarge": [8, 16_384, 160],
  "m1.nano": [1, 64, 1],
  "m1.micro": [1, 128, 1],
};
const DEFAULT_ROOT_DISK_MIB = 10 * 1024;

/** Parses a flavor name, an ID, or vCPUs and MiB as in `2x4096`. Returns null if unknown. */
function flavorOf(text: string): Pick<ProfileSettings, "vcpus" | "memory" | "rootDisk"> | null {
  const [, cpus, mib] = /^([1-9]\d{0,3})x([1-9]\d{0,8})$/.exec(text) ?? [];
  if (cpus !== undefined && mib !== undefined)
    return { vcpus: Number(cpus), memory: Number(mib), rootDisk: DEFAULT_ROOT_DISK_MIB };
  const name = /^[1-5]$/.test(text) ? Object.keys(FLAVORS)[Number(text) - 1] : text;
  const known = name !== undefined && Object.hasOwn(FLAVORS, name) ? FLAVORS[name] : undefined;
  return known === undefined ? null : { vcpus: known[0], memory: known[1], rootDisk: known[2] * 1024 };
}

/** Returns a profile's instance template, given the images that hosts now offer, or an error message. */
export function templateOf(
  view: ClusterView,
  profile: Pick<Profile, "type" | "spec">,
): NodeTemplate | string {
  const found = resolveTemplate(view, profile);
  return typeof found !== "string" && "rule" in found ? `Invalid '${found.field}': ${found.rule}.` : found;
}

/** Like `templateOf`, but names the field if one is at fault. */
export function resolveTemplate(
  view: ClusterView,
  { type, spec }: Pick<Profile, "type" | "spec">,
): NodeTemplate | FieldProblem | string {
  const known = profileType(type);
  const parse = known === undefined ? undefined : PROFILE_PARSERS.get(known.name);
  if (known === undefined || parse === undefined) return `The profile type ${type} is not known.`;
  const settings = parse(propertiesOf(known, spec));
  if (typeof settings === "string") return settings;
  const { options = {}, ...basic } = settings;
  const image = resolveImage(view, basic.system);
  if (image === null) return `No host offers the image '${basic.system}'.`;
  const vcpus = vcpusFor(image.kind, basic.vcpus);
  const rule = whyInvalidVcpus(image.kind, vcpus);
  if (rule !== null) return { field: "vcpus", rule };
  return withProfileOptions(view.registry, buildTemplate({ ...basic, ...image, vcpus }), options);
}

/** Returns the name of a profile's image, or null if the profile is invalid. */
export function imageOfProfile({ type, spec }: Pick<Profile, "type" | "spec">): string | null {
  const known = profileType(type);
  const settings = known && PROFILE_PARSERS.get(known.name)?.(propertiesOf(known, spec));
  return typeof settings === "object" ? settings.system : null;
}

/** Returns the parameters too long for an instance record. The host reads them from the profile instead. */
function longParamsOf(params: Readonly<Record<string, string>>): Record<string, string> {
  return Object.fromEntries(
    Object.entries(params).filter(([, value]) => value.length > INSTANCE_PARAM_CHARS_MAX),
  );
}

/** Returns an instance's parameters, including the long ones from its group node's profile. */
export function paramsOf(
  { profiles, groupNodes }: Pick<RegistryState, "profiles" | "groupNodes">,
  { uuid, params, ...instance }: Pick<Instance, "uuid" | "params" | "owner">,
): Readonly<Record<string, string>> {
  const node = groupNodes.get(nodeIdOf(instance) ?? "");
  const profile = node?.instance === uuid ? profiles.get(node.profile) : undefined;
  const known = profile === undefined ? undefined : profileType(profile.type);
  if (profile === undefined || known === undefined) return params;
  const settings = PROFILE_PARSERS.get(known.name)?.(propertiesOf(known, profile.spec));
  return settings === undefined || typeof settings === "string"
    ? params
    : { ...longParamsOf(settings.params), ...params };
}

/** Checks the profile constraints that field schemas cannot express. Returns an error message or null. */
export function validateProfile({ name }: Pick<ProfileType, "name">, properties: Values): string | null {
  if (
    name === "os.heat.stack" &&
    properties["template"] === null &&
    textOf(properties["template_url"]) === ""
  )
    return "Both template and template_url are not specified.";
  const { env = null } = properties;
  if (Object.keys(env ?? {}).length > ENVIRONMENT_VARIABLES_MAX)
    return `An instance can have at most ${ENVIRONMENT_VARIABLES_MAX} variables in 'env'.`;
  if (env !== null && !Value.Check(Environment, env))
    return "Each entry of 'env' must be a variable name with a string, a secret, a secret_file, a database or an address.";
  const settings = PROFILE_PARSERS.get(name)?.(properties);
  if (settings === undefined || typeof settings === "string") return null;
  return validateParams(withoutEncrypted(settings).params) ?? validateProfileOptions(settings.options ?? {});
}

function validateParams(params: Readonly<Record<string, string>>): string | null {
  const names = Object.keys(params);
  if (names.length > INSTANCE_PARAMS_MAX)
    return `An instance can have at most ${INSTANCE_PARAMS_MAX} parameters; ${names.length} were specified`;
  const long = names.find((one) => one === "" || one.length > INSTANCE_TEXT_CHARS_MAX);
  if (long !== undefined)
    return `Parameter name '${long.slice(0, INSTANCE_TEXT_CHARS_MAX)}' must have 1 to ${INSTANCE_TEXT_CHARS_MAX} characters`;
  const large = names.find((one) => (params[one] ?? "").length > PROFILE_TEXT_CHARS_MAX);
  return large === undefined
    ? null
    : `Parameter '${large}' must be at most ${PROFILE_TEXT_CHARS_MAX} characters`;
}

/** Returns an error message if the flavor is unknown. Such a profile can be stored but creates no instances. */
export function validateFlavor({ name }: Pick<ProfileType, "name">, properties: Values): string | null {
  const flavor = textOf(properties["flavor"]);
  if (name !== "os.nova.server" || flavorOf(flavor) !== null) return null;
  return `The flavor '${flavor}' is not known; specify a custom size as VCPUSxMIB, such as 1x512.`;
}

interface ProfileSettings extends Pick<NodeTemplate, "system" | "vcpus" | "params" | "env"> {
  /** Memory and disk sizes are in MiB. */
  readonly memory: number;
  readonly disks: readonly number[];
  /** Root disk size for a guest whose profile type cannot specify disks. */
  readonly rootDisk?: number;
  readonly options?: ProfileOptions;
}

/** Resources for instances whose profile type cannot specify any. */
const DEFAULT_RESOURCES = { memory: 128, vcpus: 1, disks: [], rootDisk: DEFAULT_ROOT_DISK_MIB } as const;

const PROFILE_PARSERS = new Map<string, (properties: Values) => ProfileSettings | string>([
  [
    "muster.instance",
    (properties) => ({
      system: textOf(properties["system"]),
      memory: Number(properties["memory"]),
      vcpus: Number(properties["vcpus"]),
      disks: (properties["disks"] ?? []) as readonly number[],
      params: stringifyValues(properties["params"] as Values | null),
      ...(properties["env"] !== null && { env: properties["env"] as Environment }),
      options: profileOptionsOf(properties),
    }),
  ],
  [
    "os.nova.server",
    (properties) => {
      const flavor = flavorOf(textOf(properties["flavor"]));
      if (flavor === null) return validateFlavor({ name: "os.nova.server" }, properties) ?? "";
      const params = stringifyValues({
        ...(properties["metadata"] as Values),
        ...pickIfSet(properties, "user_data"),
      });
      return { system: textOf(properties["image"]), ...flavor, params, disks: [] };
    },
  ],
  [
    "container.dockerinc.docker",
    (properties) => ({
      system: textOf(properties["image"]),
      ...DEFAULT_RESOURCES,
      params: stringifyValues(pickIfSet(properties, "command")),
    }),
  ],
  ["os.heat.stack", () => "Creating Heat stacks is not supported; use another profile type."],
]);

function pickIfSet(properties: Values, name: string): Values {
  return properties[name] === null ? {} : { [name]: properties[name] };
}

/** Returns the node group that a profile requires for its nodes, or null for any. */
export function zoneOfProfile({ spec }: Pick<Profile, "spec">): string | null {
  const zone = (spec["properties"] as Values | undefined)?.["availability_zone"];
  return typeof zone === "string" && zone !== "" ? zone : null;
}

function buildTemplate(settings: ProfileSettings & Pick<NodeTemplate, "kind">): NodeTemplate {
  const { memory, disks: named, rootDisk, ...own } = settings;
  const disks = rootDisk !== undefined && INSTANCE_KINDS[own.kind].isGuest ? [rootDisk] : named;
  const disk_template = disks.length === 0 ? "diskless" : "file";
  const long = longParamsOf(own.params);
  const params = Object.fromEntries(Object.entries(own.params).filter(([name]) => !(name in long)));
  return { ...own, params, memory: { min: memory, max: memory }, disks: [...disks], disk_template };
}

export function stringifyValues(values: Values | null): Record<string, string> {
  return Object.fromEntries(Object.entries(values ?? {}).map(([name, value]) => [name, textOf(value)]));
}
