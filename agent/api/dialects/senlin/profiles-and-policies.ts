import type { FastifyPluginAsync, FastifyRequest } from "fastify";

import { repr } from "#agent/api/openstack/python-repr.ts";
import { canSeeSecrets, writeContext } from "#agent/api/http/route-helpers.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { colocationNodes, profilesColocatedWith } from "#shared/elastic/colocation.ts";
import { SpecValidationError } from "#shared/elastic/spec-schema.ts";
import { findUnknownLocations } from "#shared/elastic/regions.ts";
import { laterPropertyIn } from "#shared/elastic/types/load-balancing-policy.ts";
import {
  specTypeNameOf,
  validatePolicy,
  policyType,
  profileType,
  propertiesOf,
} from "#shared/elastic/spec-validation.ts";
import { validateFlavor, validateProfile } from "#shared/elastic/node-template.ts";
import { MASK, withoutSecrets } from "#shared/lib/mask-secrets.ts";
import { levelOfVersion } from "#shared/registry/rules-level.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Policy, Profile } from "#shared/registry/records/profile.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import type { SenlinDeps } from "./deps.ts";
import { senlinError } from "./errors.ts";
import { requireResource, resourceNotFound } from "./find-resource.ts";
import { BODY_SCHEMAS } from "./body-schemas.ts";
import { requireVersion, readsTopics, WRITE } from "./route-access.ts";
import { applyListQuery, type Listing } from "./list-query.ts";
import { validateFields, isMap, mapField, nameField, unwrapBody, type Values } from "./body-validation.ts";
import { toPolicy, toProfile } from "./views.ts";

interface Path {
  Params: { readonly id: string };
}

export const SPEC_LISTING: Listing<Policy> = {
  id: ({ id }) => id,
  filters: { name: { of: ({ name }) => name }, type: { of: ({ type }) => type } },
  sorts: {
    created_at: ({ createdAt }) => createdAt,
    type: ({ type }) => type,
    name: ({ name }) => name,
    updated_at: ({ updatedAt }) => updatedAt,
  },
};

/** Routes for profiles (node templates) and policies (cluster behaviour). */
export const profileRoutes: FastifyPluginAsync<SenlinDeps> = async (app, { queries, commands, clock }) => {
  app.get("/profiles", { config: readsTopics("profiles") }, async (request) => ({
    profiles: applyListQuery<Profile>(request, queries.registry.profiles.values(), SPEC_LISTING).map((one) =>
      toProfile(queries.registry, redactProfile(request, one)),
    ),
  }));
  app.get<Path>("/profiles/:id", { config: readsTopics("profiles") }, async (request) => {
    const known = requireResource(queries.registry.profiles, "profile", request.params.id);
    return { profile: toProfile(queries.registry, redactProfile(request, known)) };
  });

  app.post("/profiles", { config: WRITE }, async (request, reply) => {
    const part = unwrapBody(request.body, "profile");
    const given = validateFields(part, BODY_SCHEMAS.newProfile);
    const own = { id: crypto.randomUUID(), name: nameField(given) ?? "", by: userNameOf(request) };
    const parsed = parseProfile(queries.registry, given, `Failed in creating profile ${own.name}: `);
    const metadata = mapField(given, "metadata") ?? {};
    await commands.submit(
      { type: "profile.create", ...own, ...toCommandFields(parsed), metadata },
      writeContext(request),
    );
    return reply.code(201).send({
      profile: toProfile(queries.registry, requireResource(queries.registry.profiles, "profile", own.id)),
    });
  });

  app.post("/profiles/validate", { config: WRITE }, async (request) => {
    requireVersion(request, 2);
    const given = validateFields(unwrapBody(request.body, "profile"), BODY_SCHEMAS.trial);
    const fake = {
      id: "",
      name: "validated_profile",
      by: userNameOf(request),
      createdAt: clock.now(),
      updatedAt: null,
    };
    const view = toProfile(queries.registry, {
      ...fake,
      ...parseProfile(queries.registry, given, null),
      metadata: {},
    });
    return { profile: { ...view, created_at: null, id: null, metadata: null } };
  });

  app.patch<Path>("/profiles/:id", { config: WRITE }, async (request) => {
    const given = validateFields(unwrapBody(request.body, "profile", true), BODY_SCHEMAS.profileChange);
    const requested = { name: nameField(given), metadata: mapField(given, "metadata") };
    const known = requireResource(queries.registry.profiles, "profile", request.params.id);
    const changes = requireChanges(known, requested);
    await commands.submit({ type: "profile.update", id: known.id, ...changes }, writeContext(request));
    return {
      profile: toProfile(queries.registry, requireResource(queries.registry.profiles, "profile", known.id)),
    };
  });

  app.delete<Path>("/profiles/:id", { config: WRITE }, async (request, reply) => {
    const { id } = requireResource(queries.registry.profiles, "profile", request.params.id);
    const users = [...queries.registry.elasticClusters.values(), ...queries.registry.elasticNodes.values()];
    if (users.some(({ profile }) => profile === id))
      throw inUse("profile", id, "still referenced by some clusters and/or nodes.");
    await commands.submit({ type: "profile.delete", id }, writeContext(request));
    return reply.code(204).send();
  });

  app.get("/policies", { config: readsTopics("policies") }, async (request) => ({
    policies: applyListQuery(request, queries.registry.policies.values(), SPEC_LISTING).map((one) =>
      toPolicy(queries.registry, redactPolicy(request, one)),
    ),
  }));
  app.get<Path>("/policies/:id", { config: readsTopics("policies") }, async (request) => {
    const known = requireResource(queries.registry.policies, "policy", request.params.id);
    return { policy: toPolicy(queries.registry, redactPolicy(request, known)) };
  });

  app.post("/policies", { config: WRITE }, async (request, reply) => {
    const part = unwrapBody(request.body, "policy");
    const given = validateFields(part, BODY_SCHEMAS.newPolicy);
    const own = { id: crypto.randomUUID(), name: nameField(given) ?? "", by: userNameOf(request) };
    await commands.submit(
      { type: "policy.create", ...own, ...toCommandFields(parsePolicy(given, queries.registry)) },
      writeContext(request),
    );
    return reply.code(201).send({
      policy: toPolicy(queries.registry, requireResource(queries.registry.policies, "policy", own.id)),
    });
  });

  app.post("/policies/validate", { config: WRITE }, async (request) => {
    requireVersion(request, 2);
    const given = validateFields(unwrapBody(request.body, "policy"), BODY_SCHEMAS.trial);
    const fake = {
      id: "",
      name: "validated_policy",
      by: userNameOf(request),
      createdAt: clock.now(),
      updatedAt: null,
    };
    return {
      policy: {
        ...toPolicy(queries.registry, { ...fake, ...parsePolicy(given, queries.registry) }),
        created_at: null,
        id: null,
      },
    };
  });

  app.patch<Path>("/policies/:id", { config: WRITE }, async (request) => {
    const given = validateFields(unwrapBody(request.body, "policy", true), BODY_SCHEMAS.policyChange);
    const requested = { name: nameField(given) };
    const known = requireResource(queries.registry.policies, "policy", request.params.id);
    const { name = known.name } = requireChanges(known, requested);
    await commands.submit({ type: "policy.rename", id: known.id, name }, writeContext(request));
    return {
      policy: toPolicy(queries.registry, requireResource(queries.registry.policies, "policy", known.id)),
    };
  });

  app.delete<Path>("/policies/:id", { config: WRITE }, async (request, reply) => {
    const { id } = requireResource(queries.registry.policies, "policy", request.params.id);
    const isBound = [...queries.registry.elasticClusters.values()].some(({ policies }) =>
      policies.some(({ policy }) => policy === id),
    );
    if (isBound) throw inUse("policy", request.params.id, "still attached to some clusters.");
    await commands.submit({ type: "policy.delete", id }, writeContext(request));
    return reply.code(204).send();
  });
};

export function inUse(what: string, id: string, why: string): Error {
  return senlinError("ResourceInUse", `The ${what} '${id}' cannot be deleted: ${why}`);
}

/** Throws if a profile names this node or cluster as the host of its containers. */
export function requireUnused(
  registry: SenlinDeps["queries"]["registry"],
  what: "node" | "cluster",
  id: string,
): void {
  const profiles = profilesColocatedWith(registry, what, id);
  if (profiles.length > 0) throw inUse(what, id, `still referenced by profile(s): ${profiles.join(", ")}`);
}

export function userNameOf({ principal }: FastifyRequest): string {
  return principal?.name ?? "";
}

function toCommandFields({ type, spec }: Pick<Profile, "type" | "spec">) {
  return { kind: type, spec };
}

type Given<T> = { readonly [K in keyof T]?: Exclude<T[K], undefined> };

/** Returns only the changed fields. Throws if there are none. */
export function requireChanges<T extends Values>(known: Values, requested: T): Given<T> {
  const differing = Object.entries(requested).filter(
    ([name, value]) => value !== undefined && JSON.stringify(value) !== JSON.stringify(known[name]),
  );
  if (differing.length === 0) throw senlinError("BadRequest", "No property needs an update.");
  return Object.fromEntries(differing) as Given<T>;
}

function redactProfile(request: FastifyRequest, profile: Profile): Profile {
  return canSeeSecrets(request) ? profile : { ...profile, spec: withoutSecrets(profile.spec) };
}

/** The URL of a webhook is usually its only credential. */
function redactPolicy(request: FastifyRequest, policy: Policy): Policy {
  return canSeeSecrets(request)
    ? policy
    : { ...policy, spec: withoutSecrets(policy.spec, (name) => name === "url") };
}

/** Validates a profile spec. A null `errorPrefix` marks a validate-only request, which also checks the flavor. */
function parseProfile(
  registry: SenlinDeps["queries"]["registry"],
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
    const late = laterPropertyIn(spec);
    if (late !== null && registry.level < late.since) {
      const members = membersByUid(registry).filter(
        ({ software_version: version }) => levelOfVersion(version) < late.since,
      );
      throw new AppError("upgrade_required", { needs: late.name, members: members.map(({ name }) => name) });
    }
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
