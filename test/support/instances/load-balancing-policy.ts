import { parseBalancerSettings } from "#shared/scaling-groups/balancer-policy-settings.ts";
import {
  validatePolicy,
  policyType,
  propertiesOf,
} from "#shared/scaling-groups/profile-policy-validation.ts";

/** Parses the properties of a load-balancing policy. Returns the settings and any validation error. */
export function parseBalancingPolicy(properties: object) {
  const type = policyType("senlin.policy.loadbalance-1.3");
  if (type === undefined) throw new Error("no such type");
  const resolved = propertiesOf(type, { properties });
  return { fault: validatePolicy(type, resolved), balancing: parseBalancerSettings(resolved) };
}

/** Returns the properties of a load-balancing policy with sticky sessions. */
export const sessionPersistence = (type: string, cookie_name?: string) => ({
  pool: { session_persistence: { type, ...(cookie_name === undefined ? {} : { cookie_name }) } },
});
