import { Type } from "typebox";

import { routesIn } from "#agent/api/http/declare-route.ts";
import { AnyObject, described, object, Text } from "#agent/api/openapi/operation.ts";
import type { Field, Fields } from "#shared/scaling-groups/spec-property-resolver.ts";
import { fullNameOf, policyType, profileType } from "#shared/scaling-groups/profile-policy-validation.ts";
import { POLICY_TYPES, type SpecType } from "#shared/scaling-groups/spec-types/policy-types.ts";
import { PROFILE_TYPES } from "#shared/scaling-groups/spec-types/profile-types.ts";

import { badRequest } from "./errors.ts";
import { resourceNotFound } from "./find-resource.ts";
import { requireVersion, READ, defineRoutes } from "./route-access.ts";
import { hasMicroversion } from "./microversions.ts";
import { returnsList, returnsOne } from "./operation-docs.ts";

/** The microversion that added `support_status` to profile and policy types. */
const SUPPORT_STATUS_SINCE = 5;

export const TypeName = object({ name: Text }, { version: Text, support_status: AnyObject });
export const SpecTypeView = object(
  { name: Text, schema: described(AnyObject, "The properties that a spec may have, by name.") },
  { support_status: AnyObject },
);

/** Routes that list profile and policy types with their spec schemas. */
export const typeRoutes = defineRoutes("Profiles", (route, _deps, app) => {
  const policyRoute = routesIn(app, "Policies");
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

  route("GET /profile-types", READ)
    .describe("listProfileTypes", "List profile types", returnsList("profile_types", TypeName))
    .handle(async (request) => ({
      profile_types: list(PROFILE_TYPES, hasMicroversion(request, SUPPORT_STATUS_SINCE)),
    }));
  policyRoute("GET /policy-types", READ)
    .describe("listPolicyTypes", "List policy types", returnsList("policy_types", TypeName))
    .handle(async (request) => ({
      policy_types: list(POLICY_TYPES, hasMicroversion(request, SUPPORT_STATUS_SINCE)),
    }));
  route("GET /profile-types/:type", READ)
    .describe("getProfileType", "Get a profile type's schema", returnsOne("profile_type", SpecTypeView))
    .handle(async (request) => {
      const { type } = request.params;
      const known = profileType(type);
      if (known === undefined) throw resourceNotFound("profile_type", type);
      return { profile_type: show(known, PROFILE_TYPES, hasMicroversion(request, SUPPORT_STATUS_SINCE)) };
    });
  policyRoute("GET /policy-types/:type", READ)
    .describe("getPolicyType", "Get a policy type's schema", returnsOne("policy_type", SpecTypeView))
    .handle(async (request) => {
      const { type } = request.params;
      const known = policyType(type);
      if (known === undefined) throw resourceNotFound("policy_type", type);
      return { policy_type: show(known, POLICY_TYPES, hasMicroversion(request, SUPPORT_STATUS_SINCE)) };
    });
  route("GET /profile-types/:type/ops", READ)
    .describe("listOperations", "List a profile type's node operations (since 1.4)")
    .with(returnsOne("operations", Type.Record(Text, object({ description: Text, parameters: AnyObject }))))
    .handle(async (request) => {
      requireVersion(request, 4);
      const { type } = request.params;
      const known = profileType(type);
      if (known === undefined) throw badRequest(`The profile_type '${type}' could not be found.`);
      const operations = Object.entries(known.operations).map(([name, { description, parameters }]) => [
        name,
        { description, parameters: toSchema(parameters, false) },
      ]);
      return { operations: Object.fromEntries(operations) as object };
    });
});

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
