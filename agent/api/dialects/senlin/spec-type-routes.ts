import type { FastifyPluginAsync } from "fastify";

import type { Field, Fields } from "#shared/elastic/spec-schema.ts";
import { fullNameOf, policyType, profileType } from "#shared/elastic/spec-validation.ts";
import { POLICY_TYPES, type SpecType } from "#shared/elastic/types/policy-types.ts";
import { PROFILE_TYPES } from "#shared/elastic/types/profile-types.ts";

import { senlinError } from "./errors.ts";
import { resourceNotFound } from "./find-resource.ts";
import { requireVersion, READ } from "./route-access.ts";
import { hasMicroversion } from "./microversions.ts";

/** The microversion that added `support_status` to profile and policy types. */
const SUPPORT_STATUS_SINCE = 5;

/** Routes that list profile and policy types with their spec schemas. */
export const typeRoutes: FastifyPluginAsync = async (app) => {
  const list = (types: readonly SpecType[], includesSupport: boolean) =>
    types.map((type) =>
      includesSupport
        ? { name: type.name, support_status: supportOf([type]), version: type.version }
        : { name: fullNameOf(type) },
    );
  const show = (type: SpecType, all: readonly SpecType[], includesSupport: boolean) => ({
    name: fullNameOf(type),
    schema: toSchema(type.fields),
    ...(includesSupport ? { support_status: supportOf(all.filter(({ name }) => name === type.name)) } : {}),
  });

  app.get("/profile-types", { config: READ }, async (request) => ({
    profile_types: list(PROFILE_TYPES, hasMicroversion(request, SUPPORT_STATUS_SINCE)),
  }));
  app.get("/policy-types", { config: READ }, async (request) => ({
    policy_types: list(POLICY_TYPES, hasMicroversion(request, SUPPORT_STATUS_SINCE)),
  }));
  app.get<{ Params: { type: string } }>("/profile-types/:type", { config: READ }, async (request) => {
    const { type } = request.params;
    const known = profileType(type);
    if (known === undefined) throw resourceNotFound("profile_type", type);
    return { profile_type: show(known, PROFILE_TYPES, hasMicroversion(request, SUPPORT_STATUS_SINCE)) };
  });
  app.get<{ Params: { type: string } }>("/policy-types/:type", { config: READ }, async (request) => {
    const { type } = request.params;
    const known = policyType(type);
    if (known === undefined) throw resourceNotFound("policy_type", type);
    return { policy_type: show(known, POLICY_TYPES, hasMicroversion(request, SUPPORT_STATUS_SINCE)) };
  });
  app.get<{ Params: { type: string } }>("/profile-types/:type/ops", { config: READ }, async (request) => {
    requireVersion(request, 4);
    const { type } = request.params;
    const known = profileType(type);
    if (known === undefined)
      throw senlinError("BadRequest", `The profile_type '${type}' could not be found.`);
    const operations = Object.entries(known.operations).map(([name, { description, parameters }]) => [
      name,
      { description, parameters: toSchema(parameters, false) },
    ]);
    return { operations: Object.fromEntries(operations) as object };
  });
};

function supportOf(types: readonly SpecType[]): object {
  return Object.fromEntries(types.map(({ version, support }) => [version, support]));
}

function toSchema(fields: Fields, includesUpdatable = true): object {
  return Object.fromEntries(
    Object.entries(fields)
      .toSorted(([a], [b]) => (a < b ? -1 : 1))
      .map(([name, field]) => [name, toField(field, includesUpdatable)]),
  );
}

function toField(field: Field, includesUpdatable: boolean): object {
  const { type, description, required = false, updatable = false, allowed, schema } = field;
  return {
    ...(allowed === undefined ? {} : { constraints: [{ constraint: allowed, type: "AllowedValues" }] }),
    ...(field.default === undefined ? {} : { default: field.default }),
    description,
    required,
    ...(schema === undefined ? {} : { schema: toSchema(schema, includesUpdatable) }),
    type,
    ...(includesUpdatable ? { updatable } : {}),
  };
}
