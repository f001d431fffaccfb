import type { FastifyPluginAsync, FastifyRequest } from "fastify";

import { repr } from "#agent/api/openstack/python.ts";
import { seesSecrets, writeContext } from "#agent/api/wire.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { nodesBeside, profilesBeside } from "#shared/elastic/beside.ts";
import { SpecFault } from "#shared/elastic/fields.ts";
import { missingPlaces } from "#shared/elastic/regions.ts";
import { laterPropertyIn } from "#shared/elastic/types/loadbalance.ts";
import { namedType, policyFault, policyType, profileType, propertiesOf } from "#shared/elastic/specs.ts";
import { flavorFault, profileFault } from "#shared/elastic/template.ts";
import { MASK, withoutSecrets } from "#shared/lib/secrets.ts";
import { levelOfVersion } from "#shared/registry/level.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Policy, Profile } from "#shared/registry/records/profile.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import type { SenlinDeps } from "./deps.ts";
import { refusal } from "./errors.ts";
import { demanded, missing } from "./find.ts";
import { FORMS } from "./forms.ts";
import { demandVersion, shows, WRITE } from "./gates.ts";
import { listed, type Listing } from "./lists.ts";
import { formed, isMap, mapIn, nameIn, partOf, type Values } from "./values.ts";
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
  app.get("/profiles", { config: shows("profiles") }, async (request) => ({
    profiles: listed<Profile>(request, queries.registry.profiles.values(), SPEC_LISTING).map((one) =>
      toProfile(queries.registry, seenBy(request, one)),
    ),
  }));
  app.get<Path>("/profiles/:id", { config: shows("profiles") }, async (request) => {
    const known = demanded(queries.registry.profiles, "profile", request.params.id);
    return { profile: toProfile(queries.registry, seenBy(request, known)) };
  });

  app.post("/profiles", { config: WRITE }, async (request, reply) => {
    const part = partOf(request.body, "profile");
    const given = formed(part, FORMS.newProfile);
    const own = { id: crypto.randomUUID(), name: nameIn(given) ?? "", by: byOf(request) };
    const made = profileIn(queries.registry, given, `Failed in creating profile ${own.name}: `);
    const metadata = mapIn(given, "metadata") ?? {};
    await commands.submit(
      { type: "profile.create", ...own, ...named(made), metadata },
      writeContext(request),
    );
    return reply
      .code(201)
      .send({ profile: toProfile(queries.registry, demanded(queries.registry.profiles, "profile", own.id)) });
  });

  app.post("/profiles/validate", { config: WRITE }, async (request) => {
    demandVersion(request, 2);
    const given = formed(partOf(request.body, "profile"), FORMS.trial);
    const fake = {
      id: "",
      name: "validated_profile",
      by: byOf(request),
      createdAt: clock.now(),
      updatedAt: null,
    };
    const shown = toProfile(queries.registry, {
      ...fake,
      ...profileIn(queries.registry, given, null),
      metadata: {},
    });
    return { profile: { ...shown, created_at: null, id: null, metadata: null } };
  });

  app.patch<Path>("/profiles/:id", { config: WRITE }, async (request) => {
    const given = formed(partOf(request.body, "profile", true), FORMS.profileChange);
    const wished = { name: nameIn(given), metadata: mapIn(given, "metadata") };
    const known = demanded(queries.registry.profiles, "profile", request.params.id);
    const changes = changed(known, wished);
    await commands.submit({ type: "profile.update", id: known.id, ...changes }, writeContext(request));
    return { profile: toProfile(queries.registry, demanded(queries.registry.profiles, "profile", known.id)) };
  });

  app.delete<Path>("/profiles/:id", { config: WRITE }, async (request, reply) => {
    const { id } = demanded(queries.registry.profiles, "profile", request.params.id);
    const users = [...queries.registry.elasticClusters.values(), ...queries.registry.elasticNodes.values()];
    if (users.some(({ profile }) => profile === id))
      throw inUse("profile", id, "still referenced by some clusters and/or nodes.");
    await commands.submit({ type: "profile.delete", id }, writeContext(request));
    return reply.code(204).send();
  });

  app.get("/policies", { config: shows("policies") }, async (request) => ({
    policies: listed(request, queries.registry.policies.values(), SPEC_LISTING).map((one) =>
      toPolicy(queries.registry, policySeenBy(request, one)),
    ),
  }));
  app.get<Path>("/policies/:id", { config: shows("policies") }, async (request) => {
    const known = demanded(queries.registry.policies, "policy", request.params.id);
    return { policy: toPolicy(queries.registry, policySeenBy(request, known)) };
  });

  app.post("/policies", { config: WRITE }, async (request, reply) => {
    const part = partOf(request.body, "policy");
    const given = formed(part, FORMS.newPolicy);
    const own = { id: crypto.randomUUID(), name: nameIn(given) ?? "", by: byOf(request) };
    await commands.submit(
      { type: "policy.create", ...own, ...named(policyIn(given, queries.registry)) },
      writeContext(request),
    );
    return reply
      .code(201)
      .send({ policy: toPolicy(queries.registry, demanded(queries.registry.policies, "policy", own.id)) });
  });

  app.post("/policies/validate", { config: WRITE }, async (request) => {
    demandVersion(request, 2);
    const given = formed(partOf(request.body, "policy"), FORMS.trial);
    const fake = {
      id: "",
      name: "validated_policy",
      by: byOf(request),
      createdAt: clock.now(),
      updatedAt: null,
    };
    return {
      policy: {
        ...toPolicy(queries.registry, { ...fake, ...policyIn(given, queries.registry) }),
        created_at: null,
        id: null,
      },
    };
  });

  app.patch<Path>("/policies/:id", { config: WRITE }, async (request) => {
    const given = formed(partOf(request.body, "policy", true), FORMS.policyChange);
    const wished = { name: nameIn(given) };
    const known = demanded(queries.registry.policies, "policy", request.params.id);
    const { name = known.name } = changed(known, wished);
    await commands.submit({ type: "policy.rename", id: known.id, name }, writeContext(request));
    return { policy: toPolicy(queries.registry, demanded(queries.registry.policies, "policy", known.id)) };
  });

  app.delete<Path>("/policies/:id", { config: WRITE }, async (request, reply) => {
    const { id } = demanded(queries.registry.policies, "policy", request.params.id);
    const isBound = [...queries.registry.elasticClusters.values()].some(({ policies }) =>
      policies.some(({ policy }) => policy === id),
    );
    if (isBound) throw inUse("policy", request.params.id, "still attached to some clusters.");
    await commands.submit({ type: "policy.delete", id }, writeContext(request));
    return reply.code(204).send();
  });
};

export function inUse(what: string, id: string, why: string): Error {
  return refusal("ResourceInUse", `The ${what} '${id}' cannot be deleted: ${why}`);
}

/** Throws if a profile names this node or cluster as the host of its containers. */
export function demandUnused(
  registry: SenlinDeps["queries"]["registry"],
  what: "node" | "cluster",
  id: string,
): void {
  const profiles = profilesBeside(registry, what, id);
  if (profiles.length > 0) throw inUse(what, id, `still referenced by profile(s): ${profiles.join(", ")}`);
}

export function byOf({ principal }: FastifyRequest): string {
  return principal?.name ?? "";
}

/** Registry commands call the `type` field `kind`. */
function named({ type, spec }: Pick<Profile, "type" | "spec">) {
  return { kind: type, spec };
}

type Given<T> = { readonly [K in keyof T]?: Exclude<T[K], undefined> };

/** Returns only the changed fields. Throws if there are none. */
export function changed<T extends Values>(known: Values, wished: T): Given<T> {
  const news = Object.entries(wished).filter(
    ([name, value]) => value !== undefined && JSON.stringify(value) !== JSON.stringify(known[name]),
  );
  if (news.length === 0) throw refusal("BadRequest", "No property needs an update.");
  return Object.fromEntries(news) as Given<T>;
}

function seenBy(request: FastifyRequest, profile: Profile): Profile {
  return seesSecrets(request) ? profile : { ...profile, spec: withoutSecrets(profile.spec) };
}

/** The URL of a webhook is usually its only credential. */
function policySeenBy(request: FastifyRequest, policy: Policy): Policy {
  return seesSecrets(request)
    ? policy
    : { ...policy, spec: withoutSecrets(policy.spec, (name) => name === "url") };
}

/** Validates a profile spec. A null `errorPrefix` marks a validate-only request, which also checks the flavor. */
function profileIn(
  registry: SenlinDeps["queries"]["registry"],
  given: Values,
  before: string | null,
): Pick<Profile, "type" | "spec"> {
  const spec = given["spec"] as Values;
  return read(before ?? "", () => {
    const type = namedType(spec);
    const known = profileType(type);
    if (known === undefined) throw missing("profile_type", type);
    const beside = nodesBeside(registry, { type, spec });
    const said = propertiesOf(known, spec);
    const lasting = profileFault(known, said) ?? (typeof beside === "string" ? beside : null);
    const fault = lasting ?? (before === null ? flavorFault(known, said) : null);
    if (fault !== null) throw new SpecFault(fault);
    const properties = spec["properties"] as Values;
    // Instances have no password, so `admin_pass` is not stored.
    const safe =
      isMap(properties) && "admin_pass" in properties ? { ...properties, admin_pass: MASK } : properties;
    return { type, spec: { ...spec, properties: safe } };
  });
}

function policyIn(given: Values, registry: Readonly<RegistryState>): Pick<Policy, "type" | "spec"> {
  const spec = given["spec"] as Values;
  return read("", () => {
    const type = namedType(spec);
    const known = policyType(type);
    if (known === undefined) throw missing("policy_type", type);
    const properties = propertiesOf(known, spec);
    const fault = policyFault(known, properties);
    if (fault !== null) throw new SpecFault(fault);
    const late = laterPropertyIn(spec);
    if (late !== null && registry.level < late.since) {
      const members = membersByUid(registry).filter(
        ({ software_version: version }) => levelOfVersion(version) < late.since,
      );
      throw new AppError("upgrade_required", { needs: late.name, members: members.map(({ name }) => name) });
    }
    const lost = missingPlaces(registry, properties);
    if (lost !== null)
      throw new SpecFault(`The specified ${lost.what} '${repr(lost.names)}' could not be found.`);
    return { type, spec: { ...spec } };
  });
}

function read<T>(before: string, reading: () => T): T {
  try {
    return reading();
  } catch (error) {
    throw error instanceof SpecFault ? refusal("InvalidSpec", `${before}${error.message}`) : error;
  }
}
