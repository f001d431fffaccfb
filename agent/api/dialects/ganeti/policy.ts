import type { TSchema } from "typebox";
import { Value } from "typebox/value";

import { HostParameters, InstancePolicy } from "#shared/registry/records/instance-policy.ts";
import type { OwnHostParameters, OwnInstancePolicy } from "#shared/registry/records/instance-policy.ts";

import { isAsShown } from "./as-shown.ts";
import { badRequest } from "./errors.ts";
import { NDPARAMS_ONLY_THERE } from "./node-view.ts";
import type { Parameters } from "./parameters.ts";

/** The value that resets a setting to its inherited default. */
const DEFAULT = "default";

/** Merges the request's instance policy over `before`; undefined if it has none. Throws `bad_request`. */
export function ipolicyIn(params: Parameters, before: OwnInstancePolicy = {}): OwnInstancePolicy | undefined {
  return changed("ipolicy", params["ipolicy"], before, { known: InstancePolicy.properties, fixed: {} });
}

/** Merges the request's node parameters over `before`. Ganeti-only parameters must be unchanged. */
export function ndparamsIn(
  params: Parameters,
  before: OwnHostParameters = {},
): OwnHostParameters | undefined {
  return changed("ndparams", params["ndparams"], before, {
    known: HostParameters.properties,
    fixed: NDPARAMS_ONLY_THERE,
  });
}

function changed<T extends object>(
  what: string,
  given: unknown,
  before: T,
  { known, fixed }: { readonly known: Readonly<Record<string, TSchema>>; readonly fixed: Parameters },
): T | undefined {
  if (given === undefined) return undefined;
  const after = { ...before } as Record<string, unknown>;
  for (const [key, value] of Object.entries(given as Parameters)) {
    const schema = Object.hasOwn(known, key) ? known[key] : undefined;
    if (schema === undefined) {
      if (Object.hasOwn(fixed, key) && (value === DEFAULT || isAsShown(value, fixed[key]))) continue;
      const names = Object.keys(known).join(", ");
      throw badRequest(what, `'${key}' in ${what} means nothing here; known are ${names}`);
    }
    if (value === DEFAULT || value === null) delete after[key];
    else if (Value.Check(schema, value)) after[key] = value;
    else throw badRequest(what, `'${key}' in ${what} has no value that it can have`);
  }
  return after as T;
}
