import { SpecValidationError, resolveSpecValues } from "#shared/scaling-groups/spec-property-resolver.ts";
import { profileType } from "#shared/scaling-groups/profile-policy-validation.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";

import { badRequest } from "./errors.ts";
import { isMap, type singleEntry, type Values } from "./body-validation.ts";

interface Operation {
  readonly operation: CommandOf<"elasticnode.operate">["operation"];
  readonly params: Values;
}

/** Validates an operation for a profile type. Parameters are in `params` or, from CLI clients, at the top level. */
export function operationOf([name, input]: ReturnType<typeof singleEntry>, type: string): Operation {
  const operations = profileType(type)?.operations ?? {};
  const operation = Object.hasOwn(operations, name) ? operations[name] : undefined;
  if (operation === undefined) {
    const why = `is not supported by the profile type '${type}'.`;
    throw badRequest(`The requested operation '${name}' ${why}`);
  }
  const params = isMap(input) ? input : {};
  const { filters: _filters, params: nested, ...flat } = params;
  try {
    resolveSpecValues(operation.parameters, { ...flat, ...(isMap(nested) ? nested : {}) });
  } catch (error) {
    throw error instanceof SpecValidationError ? badRequest(`${error.message}.`) : error;
  }
  return { operation: operation.does, params };
}
