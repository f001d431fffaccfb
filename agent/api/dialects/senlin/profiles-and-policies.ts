import type { FastifyRequest } from "fastify";

import { NO_CONTENT } from "#agent/api/openapi/operation.ts";
import { repr } from "#agent/api/openstack/python-repr.ts";
import { canSeeSecrets, writeContext } from "#agent/api/http/caller-context.ts";
import { colocationNodes, profilesColocatedWith } from "#shared/scaling-groups/colocation.ts";
import { SpecValidationError } from "#shared/scaling-groups/spec-property-resolver.ts";
import { findUnknownLocations } from "#shared/scaling-groups/regions.ts";
import {
  specTypeNameOf,
  validatePolicy,
  policyType,
  profileType,
  propertiesOf,
} from "#shared/scaling-groups/profile-policy-validation.ts";
import { validateFlavor, validateProfile } from "#shared/scaling-groups/profile-instance-template.ts";
import { MASK, withoutSecrets } from "#shared/lib/mask-secrets.ts";
import type { Policy, Profile } from "#shared/registry/records/profile-and-policy.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { badRequest, senlinError } from "./errors.ts";
import { requireReferenced, requireResource, resourceNotFound } from "./find-resource.ts";
import { BODY_SCHEMAS } from "./body-schemas.ts";
import { requireVersion, readsTopics, WRITE, defineRoutes } from "./route-access.ts";
import { applyListQuery, type Listing } from "./list-query.ts";
import {
  stringField,
  validateFields,
  isMap,
  mapField,
  nameField,
  unwrapBody,
  type Values,
} from "./body-validation.ts";
import { toPolicy, toProfile, PolicyView, ProfileView } from "./response-views.ts";
import { exchanges, queryOf, returnsList, returnsOne } from "./operation-docs.ts";
import { requireVariablesFit } from "#shared/manifest/workload-sizes.ts";
import type { Environment } from "#shared/model/instance-environment.ts";
import { maskedProfileSpec } from "#shared/scaling-groups/instance-profile.ts";
import { mapProfileValues, shownValue, type ValueCipher } from "#shared/model/workload-values.ts";

const SPEC_LISTING: Listing<Policy> = {
  id: ({ id }) => id,
  filters: { name: { of: ({ name }) => name }, type: { of: ({ type }) => type } },
  sorts: {
    created_at: ({ createdAt }) => createdAt,
    type: ({ type }) => type,
    name: ({ name }) => name,
    updated_at: ({ updatedAt }) => updatedAt,
  },
};

/** Routes for profiles, the templates of nodes. */
export const profileRoutes = defineRoutes("Profiles", (route, { queries, commands, clock }) => {
  const { cipher } = queries.logins;
  const requireProfile = (id: string) => requireResource(queries.registry.profiles, "profile", id);

  route("GET /profiles", readsTopics("profiles"))
    .describe("listProfiles", "List profiles", returnsList("profiles", ProfileView, queryOf(SPEC_LISTING)))
    .handle(async (request) => ({
      profiles: applyListQuery<Profile>(request, queries.registry.profiles.values(), SPEC_LISTING).map(
        (one) => toProfile(queries.registry, redactProfile(request, cipher, one)),
      ),
    }));
  route("GET /profiles/:id", readsTopics("profiles"))
    .describe("getProfile", "Get a profile", returnsOne("profile", ProfileView))
    .handle(async (request) => {
      const known = requireProfile(request.params.id);
      return { profile: toProfile(queries.registry, redactProfile(request, cipher, known)) };
    });

  route("POST /profiles", WRITE)
    .describe("createProfile", "Create a profile")
    .with(exchanges("profile", BODY_SCHEMAS.newProfile, 201, ProfileView))
    .handle(async (request, reply) => {
      const given = validateFields(unwrapBody(request.body, "profile"), BODY_SCHEMAS.newProfile);
      const own = { id: crypto.randomUUID(), name: nameField(given) ?? "", by: userNameOf(request) };
      const { type, spec } = parseProfile(
        queries.registry,
        given,
        `Failed in creating profile ${own.name}: `,
      );
      const metadata = mapField(given, "metadata") ?? {};
      await queries.logins.awaitKey();
      await commands.submit(
        {
          type: "profile.create",
          ...own,
          kind: type,
          spec: mapProfileValues(spec, cipher.encrypt),
          metadata,
        },
        writeContext(request),
      );
      return reply.code(201).send({
        profile: toProfile(queries.registry, redactProfile(request, cipher, requireProfile(own.id))),
      });
    });

  route("POST /profiles/validate", WRITE)
    .describe("validateProfile", "Validate a profile spec (since 1.2)")
    .with(exchanges("profile", BODY_SCHEMAS.trial, 200, ProfileView))
    .handle(async (request) => {
      requireVersion(request, 2);
      const given = validateFields(unwrapBody(request.body, "profile"), BODY_SCHEMAS.trial);
      const fake = unsaved(request, "validated_profile", clock.now());
      const parsed = parseProfile(queries.registry, given, null);
      const view = toProfile(queries.registry, { ...fake, ...parsed, metadata: {} });
      return { profile: { ...view, created_at: null, id: null, metadata: null } };
    });

  route("PATCH /profiles/:id", WRITE)
    .describe("changeProfile", "Change a profile's name or metadata")
    .with(exchanges("profile", BODY_SCHEMAS.profileChange, 200, ProfileView))
    .handle(async (request) => {
      const given = validateFields(unwrapBody(request.body, "profile", true), BODY_SCHEMAS.profileChange);
      const requested = { name: nameField(given), metadata: mapField(given, "metadata") };
      const known = requireProfile(request.params.id);
      const changes = requireChanges(known, requested);
      await commands.submit({ type: "profile.update", id: known.id, ...changes }, writeContext(request));
      return {
        profile: toProfile(queries.registry, redactProfile(request, cipher, requireProfile(known.id))),
      };
    });

  route("DELETE /profiles/:id", WRITE)
    .describe("deleteProfile", "Delete a profile that is not in use", NO_CONTENT)
    .handle(async (request, reply) => {
      const { id } = requireProfile(request.params.id);
      const users = [...queries.registry.scalingGroups.values(), ...queries.registry.groupNodes.values()];
      if (users.some(({ profile }) => profile === id))
        throw inUse("profile", id, "still referenced by some clusters and/or nodes.");
      await commands.submit({ type: "profile.delete", id }, writeContext(request));
      return reply.code(204).send();
    });
});

/** Routes for Senlin policies, which control a scaling group's behaviour. */
export const policyRoutes = defineRoutes("Policies", (route, { queries, commands, clock }) => {
  const requirePolicy = (id: string) => requireResource(queries.registry.policies, "policy", id);

  route("GET /policies", readsTopics("policies"))
    .describe("listPolicies", "List policies", returnsList("policies", PolicyView, queryOf(SPEC_LISTING)))
    .handle(async (request) => ({
      policies: applyListQuery(request, queries.registry.policies.values(), SPEC_LISTING).map((one) =>
        toPolicy(queries.registry, redactPolicy(request, one)),
      ),
    }));
  route("GET /policies/:id", readsTopics("policies"))
    .describe("getPolicy", "Get a policy", returnsOne("policy", PolicyView))
    .handle(async (request) => {
      const known = requirePolicy(request.params.id);
      return { policy: toPolicy(queries.registry, redactPolicy(request, known)) };
    });

  route("POST /policies", WRITE)
    .describe("createPolicy", "Create a policy", exchanges("policy", BODY_SCHEMAS.newPolicy, 201, PolicyView))
    .handle(async (request, reply) => {
      const given = validateFields(unwrapBody(request.body, "policy"), BODY_SCHEMAS.newPolicy);
      const own = { id: crypto.randomUUID(), name: nameField(given) ?? "", by: userNameOf(request) };
      const { type, spec } = parsePolicy(given, queries.registry);
      await commands.submit({ type: "policy.create", ...own, kind: type, spec }, writeContext(request));
      return reply.code(201).send({ policy: toPolicy(queries.registry, requirePolicy(own.id)) });
    });

  route("POST /policies/validate", WRITE)
    .describe("validatePolicy", "Validate a policy spec (since 1.2)")
    .with(exchanges("policy", BODY_SCHEMAS.trial, 200, PolicyView))
    .handle(async (request) => {
      requireVersion(request, 2);
      const given = validateFields(unwrapBody(request.body, "policy"), BODY_SCHEMAS.trial);
      const fake = unsaved(request, "validated_policy", clock.now());
      const view = toPolicy(queries.registry, { ...fake, ...parsePolicy(given, queries.registry) });
      return { policy: { ...view, created_at: null, id: null } };
    });

  route("PATCH /policies/:id", WRITE)
    .describe("renamePolicy", "Rename a policy")
    .with(exchanges("policy", BODY_SCHEMAS.policyChange, 200, PolicyView))
    .handle(async (request) => {
      const given = validateFields(unwrapBody(request.body, "policy", true), BODY_SCHEMAS.policyChange);
      const requested = { name: nameField(given) };
      const known = requirePolicy(request.params.id);
      const { name = known.name } = requireChanges(known, requested);
      await commands.submit({ type: "policy.rename", id: known.id, name }, writeContext(request));
      return { policy: toPolicy(queries.registry, requirePolicy(known.id)) };
    });

  route("DELETE /policies/:id", WRITE)
    .describe("deletePolicy", "Delete a policy that is not attached", NO_CONTENT)
    .handle(async (request, reply) => {
      const { id } = requirePolicy(request.params.id);
      const isBound = [...queries.registry.scalingGroups.values()].some(({ policies }) =>
        policies.some(({ policy }) => policy === id),
      );
      if (isBound) throw inUse("policy", request.params.id, "still attached to some clusters.");
      await commands.submit({ type: "policy.delete", id }, writeContext(request));
      return reply.code(204).send();
    });
});

export function inUse(what: string, id: string, why: string): Error {
  return senlinError("ResourceInUse", `The ${what} '${id}' cannot be deleted: ${why}`);
}

/** Throws if a profile names this node or cluster as the host of its containers. */
export function requireUnused(registry: Readonly<RegistryState>, what: "node" | "cluster", id: string): void {
  const profiles = profilesColocatedWith(registry, what, id);
  if (profiles.length > 0) throw inUse(what, id, `still referenced by profile(s): ${profiles.join(", ")}`);
}

export function userNameOf({ principal }: FastifyRequest): string {
  return principal?.name ?? "";
}

/** Placeholder record fields for a profile or policy that is validated but not stored. */
function unsaved(request: FastifyRequest, name: string, createdAt: Policy["createdAt"]) {
  return { id: "", name, by: userNameOf(request), createdAt, updatedAt: null };
}

type Given<T> = { readonly [K in keyof T]?: Exclude<T[K], undefined> };

/** Returns the fields of an update request that differ from the stored ones. Throws if there are none. */
export function requireChanges<T extends Values>(known: Values, requested: T): Given<T> {
  const differing = Object.entries(requested).filter(
    ([name, value]) => value !== undefined && JSON.stringify(value) !== JSON.stringify(known[name]),
  );
  if (differing.length === 0) throw badRequest("No property needs an update.");
  return Object.fromEntries(differing) as Given<T>;
}

/** Returns the id of the profile that an update names, if any. Throws if its type differs from the current one. */
export function newProfileId(
  { profiles }: Readonly<RegistryState>,
  given: Values,
  what: "node" | "cluster",
  currentId: string,
): string | undefined {
  const identity = stringField(given, "profile_id");
  if (identity === undefined) return undefined;
  const { id, type } = requireReferenced(profiles, "profile", identity);
  if (type === profiles.get(currentId)?.type) return id;
  throw badRequest(`Cannot update a ${what} to a different profile type, operation aborted.`);
}

function redactProfile(request: FastifyRequest, cipher: ValueCipher, profile: Profile): Profile {
  const spec = canSeeSecrets(request)
    ? mapProfileValues(profile.spec, (value) => shownValue(value, cipher))
    : maskedProfileSpec(profile.spec);
  return { ...profile, spec };
}

/** Redacts a policy for non-administrators: the URL of a webhook is usually its only credential. */
function redactPolicy(request: FastifyRequest, policy: Policy): Policy {
  return canSeeSecrets(request)
    ? policy
    : { ...policy, spec: withoutSecrets(policy.spec, (name) => name === "url") };
}

/** Validates a profile spec. A null `errorPrefix` marks a validate-only request, which also checks the flavor. */
function parseProfile(
  registry: Readonly<RegistryState>,
  given: Values,
  errorPrefix: string | null,
): Pick<Profile, "type" | "spec"> {
  const spec = given["spec"] as Values;
  return withSpecErrors(errorPrefix ?? "", () => {
    const type = specTypeNameOf(spec);
    const known = profileType(type);
    if (known === undefined) throw resourceNotFound("profile_type", type);
    const hostNodes = colocationNodes(registry, { type, spec });
    const resolved = propertiesOf(known, spec);
    const specError = validateProfile(known, resolved) ?? (typeof hostNodes === "string" ? hostNodes : null);
    const error = specError ?? (errorPrefix === null ? validateFlavor(known, resolved) : null);
    if (error !== null) throw new SpecValidationError(error);
    const properties = spec["properties"] as Values;
    if (known.name === "muster.instance" && resolved["env"] !== null)
      requireVariablesFit(
        registry,
        ["spec", "properties"],
        "process",
        { env: resolved["env"] as Environment },
        null,
      );
    // Instances have no password, so `admin_pass` is not stored.
    const safe =
      isMap(properties) && "admin_pass" in properties ? { ...properties, admin_pass: MASK } : properties;
    return { type, spec: { ...spec, properties: safe } };
  });
}

function parsePolicy(given: Values, registry: Readonly<RegistryState>): Pick<Policy, "type" | "spec"> {
  const spec = given["spec"] as Values;
  return withSpecErrors("", () => {
    const type = specTypeNameOf(spec);
    const known = policyType(type);
    if (known === undefined) throw resourceNotFound("policy_type", type);
    const properties = propertiesOf(known, spec);
    const error = validatePolicy(known, properties);
    if (error !== null) throw new SpecValidationError(error);
    const missing = findUnknownLocations(registry, properties);
    if (missing !== null)
      throw new SpecValidationError(
        `The specified ${missing.what} '${repr(missing.names)}' could not be found.`,
      );
    return { type, spec: { ...spec } };
  });
}

function withSpecErrors<T>(errorPrefix: string, parse: () => T): T {
  try {
    return parse();
  } catch (error) {
    throw error instanceof SpecValidationError
      ? senlinError("InvalidSpec", `${errorPrefix}${error.message}`)
      : error;
  }
}
