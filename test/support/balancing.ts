import { balancingOf } from "#shared/elastic/balancing.ts";
import { policyFault, policyType, propertiesOf } from "#shared/elastic/specs.ts";

/** Parses the properties of a load-balancing policy. Returns the settings and any validation error. */
export function readBalancing(properties: object) {
  const type = policyType("senlin.policy.loadbalance-1.3");
  if (type === undefined) throw new Error("no such type");
  const said = propertiesOf(type, { properties });
  return { fault: policyFault(type, said), balancing: balancingOf(said) };
}

/** Returns the properties of a load-balancing policy with sticky sessions. */
export const cookie = (type: string, cookie_name?: string) => ({
  pool: { session_persistence: { type, ...(cookie_name === undefined ? {} : { cookie_name }) } },
});
