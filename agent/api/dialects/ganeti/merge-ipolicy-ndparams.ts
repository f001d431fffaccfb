import type { TSchema } from "typebox";
import { Value } from "typebox/value";

import {
  HostParameters,
  InstancePolicy,
  type HostParameterOverrides,
  type InstancePolicyOverrides,
} from "#shared/registry/records/instance-policy.ts";

import { isUnchanged } from "./unchanged-values.ts";
import { badRequest } from "./errors.ts";
import { GANETI_ONLY_NDPARAMS } from "./node-view.ts";
import type { OpcodeParams } from "./opcode-param-validation.ts";

/** The value that resets a setting to its inherited default. */
const DEFAULT = "default";

/** Merges the request's instance policy over `before`; undefined if it has none. Throws `bad_request`. */
export function mergeIpolicy(
  params: OpcodeParams,
  before: InstancePolicyOverrides = {},
): InstancePolicyOverrides | undefined {
  return mergeOverrides("ipolicy", params, before, { known: InstancePolicy.properties, fixed: {} });
}

/** Merges the request's node parameters over `before`. Ganeti-only parameters must be unchanged. */
export function mergeNdparams(
  params: OpcodeParams,
  before: HostParameterOverrides = {},
): HostParameterOverrides | undefined {
  return mergeOverrides("ndparams", params, before, {
    known: HostParameters.properties,
    fixed: GANETI_ONLY_NDPARAMS,
  });
}

function mergeOverrides<T extends object>(
  what: string,
  params: OpcodeParams,
  before: T,
  { known, fixed }: { readonly known: Readonly<Record<string, TSchema>>; readonly fixed: OpcodeParams },
): T | undefined {
  const given = params[what];
  if (given === undefined) return undefined;
  const after = { ...before } as Record<string, unknown>;
  for (const [key, value] of Object.entries(given as OpcodeParams)) {
    const schema = Object.hasOwn(known, key) ? known[key] : undefined;
    if (schema === undefined) {
      if (Object.hasOwn(fixed, key) && (value === DEFAULT || isUnchanged(value, fixed[key]))) continue;
      const names = Object.keys(known).join(", ");
      throw badRequest(what, `'${key}' in ${what} is not supported; valid keys: ${names}`);
    }
    if (value === DEFAULT || value === null) delete after[key];
    else if (Value.Check(schema, value)) after[key] = value;
    else throw badRequest(what, `'${key}' in ${what} has an invalid value`);
  }
  return after as T;
}
