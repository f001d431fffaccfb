import type { ScalingGroupSpec } from "#shared/contract/scaling-groups.ts";
import { stringifyValues } from "#shared/elastic/profile-instance-template.ts";
import { profileType, propertiesOf, specTypeNameOf } from "#shared/elastic/profile-policy-validation.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { pinImage } from "#shared/instances/image-offers.ts";
import { withoutSecrets } from "#shared/lib/mask-secrets.ts";
import { maskedEnvironment, type Environment } from "#shared/model/instance-environment.ts";
import { compact, formatSize, mibOf, type Values } from "./section.ts";

// Converts between a profile, and the fields of a scaling group that describe its instances.

const INSTANCE_PROFILE = { type: "muster.instance", version: "1.0" };
export const TEMPLATE_FIELDS = ["image", "memory", "vcpus", "disks", "env", "params"] as const;

export interface TypedSpec {
  readonly type: string;
  readonly version: string;
  readonly properties: Values;
}

export type GroupTemplate = {
  readonly image?: string;
  readonly memory?: string;
  readonly vcpus?: number;
  readonly disks?: readonly string[];
  readonly env?: Environment;
  readonly params?: Values;
  readonly profile?: TypedSpec;
};

export function profileSpecOf(group: GroupTemplate | ScalingGroupSpec): TypedSpec {
  const { image: system, memory, vcpus, disks, env, params } = group;
  const properties = compact({
    system,
    memory: memory && mibOf(memory),
    vcpus,
    disks: disks?.map(mibOf),
    env,
    params,
  });
  return group.profile ?? { ...INSTANCE_PROFILE, properties };
}

export function describeProfile(view: ClusterView, profile: TypedSpec): GroupTemplate {
  const known = profileType(specTypeNameOf({ ...profile }));
  // Instances have no password, so the Senlin API stores only a mask in its place.
  const { admin_pass: _ignored, ...properties } = profile.properties;
  if (known?.name !== INSTANCE_PROFILE.type) return { profile: { ...profile, properties } };
  const { system, memory, vcpus, disks, env, params } = propertiesOf(known, { ...profile });
  return {
    image: pinImage(view, String(system)).system,
    memory: formatSize(Number(memory)),
    vcpus: Number(vcpus),
    disks: ((disks ?? []) as readonly number[]).map(formatSize),
    env: (env ?? {}) as Environment,
    params: stringifyValues(params as Values | null),
  };
}

export function maskedTemplate<T extends GroupTemplate>(group: T): T {
  const { env, params, profile } = group;
  return {
    ...group,
    ...withoutSecrets(compact({ params, profile })),
    ...(env && { env: maskedEnvironment(env) }),
  };
}
