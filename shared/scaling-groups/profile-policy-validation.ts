import { GROUP_TIMEOUT_S_MAX } from "#shared/registry/limits.ts";
import { validateBalancerSettings } from "./balancer-policy-settings.ts";
import { SpecValidationError, textOf, resolveSpecValues } from "./spec-property-resolver.ts";
import { POLICY_TYPES, type SpecType } from "#shared/scaling-groups/spec-types/policy-types.ts";
import { PROFILE_TYPES, type ProfileType } from "#shared/scaling-groups/spec-types/profile-types.ts";

/** The shortest health check interval that the Senlin clusters API accepts. */
const INTERVAL_S_MIN = 60;

type Spec = Readonly<Record<string, unknown>>;

/** Returns a versioned type name such as `os.nova.server-1.0`. */
export function fullNameOf({ name, version }: Pick<SpecType, "name" | "version">): string {
  return `${name}-${version}`;
}

/** Returns a profile or policy spec's versioned type name. Numeric 1 means "1.0". Throws `SpecValidationError`. */
export function specTypeNameOf({ type, version }: Spec): string {
  for (const [name, value] of Object.entries({ type, version })) {
    if (value === undefined || value === null)
      throw new SpecValidationError(`The '${name}' key is missing from the provided spec map.`);
  }
  const number = typeof version === "number" && Number.isInteger(version) ? `${version}.0` : String(version);
  return `${String(type)}-${number}`;
}

export function policyType(name: string): SpecType | undefined {
  return POLICY_TYPES.find((type) => fullNameOf(type) === name);
}

export function profileType(name: string): ProfileType | undefined {
  return PROFILE_TYPES.find((type) => fullNameOf(type) === name);
}

/** Returns a profile or policy spec's properties with defaults filled in. Throws `SpecValidationError`. */
export function propertiesOf({ fields }: SpecType, { properties }: Spec): Record<string, unknown> {
  if (properties === undefined || properties === null)
    throw new SpecValidationError("Required spec item 'properties' not provided");
  if (typeof properties !== "object" || Array.isArray(properties))
    throw new SpecValidationError("The 'properties' of a spec must be a Map");
  return resolveSpecValues(fields, properties as Spec);
}

function validateDeletionPolicy({ grace_period, hooks }: Spec): string | null {
  const { type, params, timeout = 0 } = (hooks ?? {}) as Spec;
  for (const [what, seconds] of Object.entries({ grace_period, timeout })) {
    if (Number(seconds) < 0) return `the '${what}' must be >= 0`;
    if (Number(seconds) > GROUP_TIMEOUT_S_MAX) return `the '${what}' must be <= ${GROUP_TIMEOUT_S_MAX}`;
  }
  if (type !== "webhook") return null;
  const url = textOf((params as Spec)["url"]);
  const { protocol = "", username, password } = URL.canParse(url) ? new URL(url) : {};
  const isPlain = /^https?:$/.test(protocol) && username === "" && password === "";
  return isPlain ? null : "the 'url' of a webhook must be http://… or https://…, without credentials";
}

/** Checks the policy constraints that field schemas cannot express. Returns an error message or null. */
export function validatePolicy({ name }: SpecType, properties: Spec): string | null {
  if (name === "senlin.policy.scaling") {
    const { number, min_step, cooldown } = properties["adjustment"] as Record<string, number>;
    if ((number ?? 0) <= 0) return "the 'number' for 'adjustment' must be > 0";
    if ((min_step ?? 0) < 0) return "the 'min_step' for 'adjustment' must be >= 0";
    if ((cooldown ?? 0) < 0) return "the 'cooldown' for 'adjustment' must be >= 0";
  }
  if (name === "senlin.policy.deletion") return validateDeletionPolicy(properties);
  if (name === "senlin.policy.loadbalance") return validateBalancerSettings(properties);
  if (name === "senlin.policy.health") {
    const { detection, recovery } = properties as Record<string, Record<string, unknown>>;
    const options = (detection?.["options"] ?? detection) as Record<string, unknown>;
    const interval = Number(options["interval"]);
    if (interval < INTERVAL_S_MIN)
      return `Specified interval of ${interval} seconds has to be larger than health_check_interval_min of ${INTERVAL_S_MIN} seconds set in configuration.`;
    const { actions } = recovery as { readonly actions: readonly unknown[] | null };
    if ((actions?.length ?? 0) > 1) return "Only one 'actions' is supported for now.";
  }
  return null;
}
