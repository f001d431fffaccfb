import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { ScalingGroupSpec } from "#shared/contract/scaling-groups.ts";
import {
  templateOf,
  validateFlavor,
  validateProfile,
} from "#shared/scaling-groups/profile-instance-template.ts";
import {
  policyType,
  profileType,
  propertiesOf,
  specTypeNameOf,
  validatePolicy,
} from "#shared/scaling-groups/profile-policy-validation.ts";
import { checkSizeLimits } from "#shared/scaling-groups/resize-calculation.ts";
import { SpecValidationError } from "#shared/scaling-groups/spec-property-resolver.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { isSecret, withoutSecrets } from "#shared/lib/mask-secrets.ts";
import { HTTPS_PORT } from "#shared/model/https.ts";
import { type Environment } from "#shared/model/instance-environment.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Profile } from "#shared/registry/records/profile-and-policy.ts";
import { invalid } from "./draft.ts";
import { storedEntrypoint } from "./entrypoint.ts";
import { compact, isSame, sortedMap, unmask, type Values } from "./section.ts";
import { requireStorable, requireVariablesFit } from "./workload-sizes.ts";
import {
  describeProfile,
  maskedTemplate,
  profileSpecOf,
  requireFieldsFitImage,
  requireSharableFields,
  TEMPLATE_FIELDS,
  type TypedSpec,
  type DefinedGroup,
} from "./group-template.ts";
import { isRecord } from "#shared/lib/json.ts";
import { pinImage } from "#shared/instances/image-offers.ts";
import { ownedId } from "#shared/registry/queries/reconciled-groups.ts";
import { asPolicies, shortened, withPortPolicy } from "./group-shorthand.ts";
import { defineBehavior, describeBehavior, requireScriptedBehavior } from "./group-behavior.ts";
import { invalidFields, isSet } from "#shared/model/instance-fields.ts";
import { defaultVcpus } from "#shared/model/vcpus.ts";
import { defineSite } from "./site-spec.ts";
import { storedHealthOf, type HealthMap } from "#shared/model/health.ts";
import { storedBackupInterval } from "#shared/registry/queries/backup-intervals.ts";
import { decryptValues, encryptValues, type ValueCipher } from "#shared/model/workload-values.ts";
import { whyCannotPublish } from "./published-ports.ts";
import { ownVolumesIn } from "#shared/model/volume-mounts.ts";
import { defineVolumes, describeVolumes, parseVolumes } from "./volume-spec.ts";
import { neededVolumesOf } from "./image-volumes.ts";
import { uncoveredPaths } from "#shared/instances/unbacked-volumes.ts";

// Converts between a scaling group with its profile and policies, and its description as a scaling group.

const TIMEOUT_S_DEFAULT = 3600;

/** The values that a description may leave out. */
export const SCALING_GROUP_DEFAULTS = {
  vcpus: defaultVcpus(),
  min: 0,
  timeout_s: TIMEOUT_S_DEFAULT,
  when_all_unhealthy: "wait",
};

function typedSpecOf({ type, spec }: Pick<Profile, "type" | "spec">): TypedSpec {
  const at = type.lastIndexOf("-");
  return {
    type: type.slice(0, at),
    version: type.slice(at + 1),
    properties: (spec["properties"] ?? {}) as Values,
  };
}

/** The policies attached to a cluster, by name. A repeated name is extended with the policy's ID. */
export function namedBindings({ registry }: ClusterView, { policies }: ScalingGroup) {
  const bound = policies.flatMap(({ policy: id, enabled }) => {
    const policy = registry.policies.get(id);
    return policy === undefined ? [] : [{ policy, enabled }];
  });
  return new Map(
    bound.map((one) => {
      const { id, name } = one.policy;
      const isRepeated = bound.some((other) => other !== one && other.policy.name === name);
      return [isRepeated ? `${name.slice(0, 200)} ${id}` : name, one];
    }),
  );
}

export function describeScalingGroup(view: ClusterView, cluster: ScalingGroup): DefinedGroup {
  const profile = view.registry.profiles.get(cluster.profile);
  return {
    ...(profile && describeProfile(view, typedSpecOf(profile))),
    ...compact({ health: cluster.desiredState?.health, update: cluster.desiredState?.update }),
    ...describeBehavior(cluster),
    ...compact({ https: cluster.desiredState?.https }),
    size: cluster.desired,
    min: cluster.minSize,
    max: cluster.maxSize < 0 ? null : cluster.maxSize,
    timeout_s: cluster.timeoutS,
    metadata: cluster.metadata,
    config: cluster.config,
    policies: describePolicies(view, cluster),
  };
}

function describePolicies(view: ClusterView, cluster: ScalingGroup): DefinedGroup["policies"] {
  const policies = [...namedBindings(view, cluster)].map(
    ([name, { policy, enabled }]) =>
      [name, { ...typedSpecOf(policy), ...(!enabled && { enabled }) }] as const,
  );
  return sortedMap(policies);
}

/** Returns the maps of a group that a client must send whole to change one entry, with secrets masked. */
export function editableMapsOf(
  view: ClusterView,
  cluster: ScalingGroup,
): Pick<DefinedGroup, "env" | "policies"> {
  const profile = view.registry.profiles.get(cluster.profile);
  const env = (profile && typedSpecOf(profile).properties["env"]) ?? {};
  return maskedScalingGroup({ env: env as Environment, policies: describePolicies(view, cluster) });
}

/** A webhook's URL is usually its only credential. */
export function maskedScalingGroup({
  policies,
  ...rest
}: Partial<DefinedGroup> & Pick<DefinedGroup, "policies">) {
  return {
    ...maskedTemplate(rest),
    policies: withoutSecrets(
      policies,
      (name) => name === "url" || (isSecret(name) && !Object.hasOwn(policies, name)),
    ) as DefinedGroup["policies"],
  };
}

interface Definition {
  readonly before: DefinedGroup | null;
  /** Unless the group is reconciled, policies must express all of its description. */
  readonly reconciles: boolean;
  /** Whether the volumes that the description omits are removed. */
  readonly prunes?: boolean;
}

/** Fills in a description's defaults, validates it, and encrypts its values. */
export function defineScalingGroup(
  view: ClusterView,
  path: DocumentPath,
  given: ScalingGroupSpec,
  { before, reconciles, prunes = false, cipher }: Definition & { readonly cipher: ValueCipher },
): DefinedGroup {
  const clear = { before: before && decryptValues(before, cipher), reconciles };
  const define = (needed: readonly string[]): DefinedGroup => {
    const uses = defineVolumes({ view, path, prunes }, given.volumes, parseVolumes(before?.volumes), needed);
    const { volumes: _listed, ...others } = given;
    const spec = given.profile ? given : { ...others, ...compact({ volumes: describeVolumes(uses) }) };
    return encryptValues(defineInClearText(view, path, spec, clear), cipher, before ?? {});
  };
  if (!reconciles || given.image === undefined || given.disk_template === "diskless") return define([]);
  const needed = neededVolumesOf(view.registry, { ...given, image: pinImage(view, given.image).system });
  // A new volume replaces the instances, and so erases what they have written there. It waits for the next release.
  const unbacked = before ? uncoveredPaths(neededVolumesOf(view.registry, before), before.volumes ?? {}) : [];
  const unchanged = unbacked.length > 0 && define(needed.filter((one) => !unbacked.includes(one)));
  return before && unchanged && hasSameInstances(unchanged, before) ? unchanged : define(needed);
}

export const hasSameInstances = (a: DefinedGroup, b: DefinedGroup): boolean =>
  isSame(profileSpecOf(a), profileSpecOf(b));

function defineInClearText(
  view: ClusterView,
  path: DocumentPath,
  given: ScalingGroupSpec,
  { before, reconciles }: Definition,
): DefinedGroup {
  const { entrypoint, ...plain } = given;
  const stated = { ...plain, ...storedEntrypoint(path, entrypoint) };
  const spec = unmask(path, stated, before, before && maskedScalingGroup(before));
  const { image, profile, min = 0, max = null, metadata = {}, config = {} } = spec;
  const extra = profile && TEMPLATE_FIELDS.find((field) => spec[field] !== undefined);
  if (extra !== undefined) throw invalid([...path, extra], "cannot be combined with profile");
  if (profile === undefined && image === undefined) throw invalid(path, "needs an image");
  const size = spec.size ?? Math.min(Math.max(before?.size ?? 1, min), max ?? Infinity);
  const sizes = { desired: size, minSize: min, maxSize: max ?? -1 };
  const sizeRule = checkSizeLimits(sizes, { ...sizes, strict: true });
  if (sizeRule !== null) throw invalid([...path, "size"], sizeRule);
  const policies = Object.entries(spec.policies ?? {}).map(([name, { enabled = true, ...policy }]) => {
    const typed = validated([...path, "policies", name], policy, policyType, validatePolicy);
    return [name, { ...typed, ...(!enabled && { enabled }) }] as const;
  });
  const { backup_interval_h: hours, ...others } = spec;
  // For a group that Senlin's actions manage, any other profile would replace the instances.
  const hasDisks = reconciles && (isSet(spec.disks) || isSet(ownVolumesIn(parseVolumes(spec.volumes))));
  const template = profileSpecOf({
    ...others,
    ...compact({ backup_interval_h: storedBackupInterval(hours, hasDisks) }),
    vcpus: spec.vcpus ?? defaultVcpus({ had: before?.vcpus }),
  });
  requireStorable(path, template, { metadata, config });
  requireSharableFields(view, path, { ...others, ...(hours && { backup_interval_h: hours }) });
  if (!reconciles && isSet(spec.volumes))
    throw invalid([...path, "volumes"], "needs a native scaling group, because Senlin's actions erase disks");
  const typed = validated(
    path,
    template,
    profileType,
    (known, values) => validateProfile(known, values) ?? validateFlavor(known, values),
  );
  requireFieldsFitImage(view, path, typed);
  const timeout_s = spec.timeout_s ?? TIMEOUT_S_DEFAULT;
  const short = {
    ...describeProfile(view, typed),
    ...compact({ port: spec.port, health: spec.health && storedHealthOf(spec.health), update: spec.update }),
    ...(spec.https && { https: defineSite(path, spec.https, before?.https) }),
    ...(reconciles && defineBehavior(spec)),
    size,
    min,
    max,
    timeout_s,
    metadata,
    config,
    policies: sortedMap(policies),
  };
  const { kind } = pinImage(view, short.image ?? "");
  const taken = whyCannotPublish(view, short.publish, { name: path.at(-1), publish: before?.publish });
  if (taken !== null) throw invalid([...path, "publish"], taken);
  requireVariablesFit(view.registry, path, kind, short, before);
  for (const field of ["health", "https"] as const)
    if (spec[field] !== undefined && short.image !== undefined && pinImage(view, short.image).kind === "vm")
      throw invalid([...path, field], "is for programs and containers, since a VM has no port on its host");
  if (typeof short.health === "object") requireHealthMapFits(view, path, short, short.health);
  if (spec.https !== undefined) {
    if (!reconciles) throw invalid([...path, "https"], "is not for a group that Senlin's actions manage");
    if (spec.port === HTTPS_PORT)
      throw invalid([...path, "port"], `must not be ${HTTPS_PORT}, which https uses`);
  }
  if (!reconciles) requireScriptedBehavior(path, spec);
  const group = reconciles ? withPortPolicy(short) : asPolicies(short);
  if (typeof group !== "string") return withStoredForm(group, before);
  throw invalid(
    [...path, group],
    "needs a policy instead, because Senlin's actions manage the scaling group",
  );
}

function requireHealthMapFits(
  view: ClusterView,
  path: DocumentPath,
  group: DefinedGroup,
  health: HealthMap,
): void {
  const template = instanceTemplateOf(view, group);
  if (typeof template === "string") return;
  const problem = invalidFields(view.registry, template, { health, nics: group.nics }).find(
    ({ field }) => field === "health",
  );
  if (problem !== undefined) throw invalid([...path, "health"], problem.rule);
}

/** Keeps the stored policies, health check and update settings if the new ones only say the same in another form. */
function withStoredForm(group: DefinedGroup, before: DefinedGroup | null): DefinedGroup {
  const essence = (one: DefinedGroup) => {
    const { port, policies, health, update } = shortened(one);
    return compact({ port, policies, health, update });
  };
  if (before === null || !isSame(essence(group), essence(before))) return group;
  const { health: _health, update: _update, ...rest } = group;
  return { ...rest, policies: before.policies, ...compact({ health: before.health, update: before.update }) };
}

/** Returns the spec of a group in which the given fields are replaced. `update` is merged. */
export function patchedScalingGroup(current: DefinedGroup, patch: ScalingGroupSpec): object {
  // Given policies include the load balancer, and with it the health path if they name one.
  const { size: _size, health, ...base } = patch.policies === undefined ? shortened(current) : current;
  const hasPath = Object.values(patch.policies ?? {}).some(
    ({ properties: { health_monitor: monitor } }) => isRecord(monitor) && "url_path" in monitor,
  );
  const isPathChanged = hasPath && !isSame(patch.policies, current.policies);
  const update = { ...base.update, ...patch.update };
  return {
    ...base,
    ...compact({ health: isPathChanged ? undefined : health }),
    ...patch,
    ...compact({ update }),
  };
}

function validated<T extends Parameters<typeof propertiesOf>[0]>(
  path: DocumentPath,
  spec: TypedSpec,
  typeOf: (name: string) => T | undefined,
  validate: (known: T, properties: Values) => string | null,
): TypedSpec {
  const type = specTypeNameOf({ ...spec });
  const known = typeOf(type);
  if (known === undefined) throw invalid(path, `the type ${type} is not known`);
  try {
    const rule = validate(known, propertiesOf(known, { ...spec }));
    if (rule !== null) throw new SpecValidationError(rule);
    return spec;
  } catch (error) {
    throw error instanceof SpecValidationError ? invalid(path, error.message) : error;
  }
}

export interface Owner {
  readonly id: string;
  readonly name: string;
  readonly by: string;
}

export function profileCreation(
  { id, name, by }: Owner,
  group: DefinedGroup | ScalingGroupSpec,
): CommandOf<"profile.create"> {
  const spec = { ...profileSpecOf(group) };
  return {
    type: "profile.create",
    id: ownedId(id, { name, spec }),
    name,
    kind: specTypeNameOf(spec),
    spec,
    metadata: {},
    by,
  };
}

/** Returns the command that restores the profile that a group had before its last update. */
export function previousProfileCreation(
  owner: Owner,
  previous: Pick<Profile, "type" | "spec">,
): CommandOf<"profile.create"> {
  return profileCreation(owner, { profile: typedSpecOf(previous) });
}

export function policyCreation(
  { id, by }: Owner,
  name: string,
  { type, version, properties }: TypedSpec,
): CommandOf<"policy.create"> {
  const spec = { type, version, properties };
  return {
    type: "policy.create",
    id: ownedId(id, { name, spec }),
    name,
    kind: specTypeNameOf(spec),
    spec,
    by,
  };
}

/** Returns the template of a group's instances, or why it has none. */
export function instanceTemplateOf(view: ClusterView, group: DefinedGroup) {
  const spec = { ...profileSpecOf(group) };
  return templateOf(view, { type: specTypeNameOf(spec), spec });
}
