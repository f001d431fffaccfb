import type { FastifyPluginAsync } from "fastify";

import { seesSecrets, writeContext } from "#agent/api/wire.ts";

import { clusterSubject, orderWish } from "#shared/elastic/orders.ts";
import { commands } from "#shared/elastic/plans/action.ts";
import { faultIn } from "#shared/elastic/sizes.ts";
import { ELASTIC_CLUSTER_NODES_MAX } from "#shared/registry/limits.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { ElasticClusterStatus, type ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";

import { attributesOf, stepsOf } from "./attributes.ts";
import { accepted, begin, demandFree, soon } from "./begin.ts";
import { actionIn, operationIn } from "./cluster-actions.ts";
import type { SenlinDeps } from "./deps.ts";
import { refusal } from "./errors.ts";
import { demanded as demand, specified } from "./find.ts";
import { FORMS } from "./forms.ts";
import { demandVersion, READ, shows, WRITE } from "./gates.ts";
import { askedFor, keptLists } from "./kept.ts";
import { completeLifecycle, tokenIn } from "./lifecycle.ts";
import { listed, oneOf, queryFlag, wordFlag, type Listing } from "./lists.ts";
import { toDetails } from "./node-view.ts";
import { allowedForCluster } from "./operators.ts";
import { byOf, changed, demandUnused, inUse } from "./profiles.ts";
import { knows } from "./service.ts";
import { countIn, flagIn, formed, isMap, mapIn, nameIn, partOf, sizeIn, textIn } from "./values.ts";
import { type BoundPolicy, boundPolicies, toBinding, toCluster, toNode, UNTOUCHED } from "./views.ts";

interface Path {
  Params: { readonly id: string; readonly policy: string; readonly "*": string };
}

const TIMEOUT_S = 3600;
/** The microversion that allows changing a cluster's profile without updating its nodes. */
const PROFILE_ONLY = 6;
const SHOWN = ["elasticClusters", "elasticNodes", "profiles"] as const;

export const CLUSTER_LISTING: Listing<ElasticCluster> = {
  id: ({ id }) => id,
  quotes: true,
  filters: {
    name: { of: ({ name }) => name },
    status: {
      of: ({ status }) => status.toUpperCase(),
      read: oneOf([...ElasticClusterStatus.enum.map((status) => status.toUpperCase()), "CRITICAL"]),
    },
  },
  sorts: {
    init_at: ({ initAt }) => initAt,
    name: ({ name }) => name,
    status: ({ status }) => status,
    created_at: ({ createdAt }) => createdAt,
    updated_at: ({ updatedAt }) => updatedAt,
  },
};

export const BINDINGS: Listing<BoundPolicy> = {
  id: ({ binding }) => binding.id,
  isWhole: true,
  filters: {
    enabled: { of: ({ binding }) => binding.enabled, read: wordFlag },
    policy_name: { of: ({ policy }) => policy.name },
    policy_type: { of: ({ policy }) => policy.type },
  },
  sorts: { enabled: ({ binding }) => binding.enabled },
};

/** Elastic cluster routes. Changes run as asynchronous actions. */
export const clusterRoutes: FastifyPluginAsync<SenlinDeps> = async (app, deps) => {
  const { queries } = deps;
  const known = (identity: string): ElasticCluster =>
    demand(queries.registry.elasticClusters, "cluster", identity);

  const kept = keptLists(app, queries, SHOWN);
  app.get("/clusters", { config: shows(...SHOWN) }, async (request, reply) => {
    const text = kept.text(askedFor(request), () => {
      const nodes = Map.groupBy(
        [...queries.registry.elasticNodes.values()].sort((a, b) => a.index - b.index),
        ({ cluster }) => cluster,
      );
      const clusters = listed(request, queries.registry.elasticClusters.values(), CLUSTER_LISTING);
      return { clusters: clusters.map((one) => toCluster(queries.registry, one, nodes.get(one.id) ?? [])) };
    });
    return reply.type("application/json").send(text);
  });
  app.get<Path>("/clusters/:id", { config: shows(...SHOWN) }, async ({ params }) => ({
    cluster: toCluster(queries.registry, known(params.id)),
  }));

  app.post("/clusters", { config: WRITE }, async (request, reply) => {
    const given = formed(partOf(request.body, "cluster"), FORMS.newCluster);
    const max = ELASTIC_CLUSTER_NODES_MAX;
    const name = nameIn(given) ?? "";
    const min_size = sizeIn(given, "min_size", { min: 0, max }) ?? 0;
    const max_size = sizeIn(given, "max_size", { min: -1, max }) ?? -1;
    const desired_capacity = sizeIn(given, "desired_capacity", { min: 0, max }) ?? min_size;
    const timeout_s = countIn(given, "timeout") ?? TIMEOUT_S;
    const metadata = mapIn(given, "metadata") ?? {};
    const config = mapIn(given, "config") ?? {};
    const profile = specified(queries.registry.profiles, "profile", textIn(given, "profile_id") ?? "").id;
    const sizes = { minSize: min_size, maxSize: max_size, desired: desired_capacity };
    const fault = faultIn(sizes, { ...sizes, strict: true });
    if (fault !== null) throw refusal("BadRequest", fault);
    const id = crypto.randomUUID();
    const own = { id, name, profile, min_size, max_size, desired_capacity, timeout_s, metadata, config };
    const create = commands({ type: "elasticcluster.create", ...own, by: byOf(request) });
    const subject = clusterSubject({ id, name, timeoutS: timeout_s });
    const { action, wish } = await begin(deps, writeContext(request), { inputs: {} }, (wanted) =>
      orderWish(wanted, subject, { what: "fill" }, [create]),
    );
    const made = soon(deps, wish, (state) =>
      toCluster(state, demand(state.elasticClusters, "cluster", id), []),
    );
    return accepted(request, reply, queries.agent, action).send({ cluster: { ...made, ...UNTOUCHED } });
  });

  app.patch<Path>("/clusters/:id", { config: WRITE }, async (request, reply) => {
    const given = formed(partOf(request.body, "cluster", true), FORMS.clusterChange);
    const wished = {
      name: nameIn(given),
      metadata: mapIn(given, "metadata"),
      config: mapIn(given, "config"),
      timeoutS: countIn(given, "timeout"),
    };
    const asked = flagIn(given, "profile_only") ?? false;
    const profileOnly = asked && knows(request, PROFILE_ONLY);
    const cluster = known(request.params.id);
    if (cluster.status === "error")
      throw refusal("FeatureNotSupported", "Updating a cluster in error state is not supported.");
    const wanted = textIn(given, "profile_id");
    const profile =
      wanted === undefined ? undefined : specified(queries.registry.profiles, "profile", wanted);
    if (profile !== undefined && profile.type !== queries.registry.profiles.get(cluster.profile)?.type) {
      const why = "Cannot update a cluster to a different profile type, operation aborted.";
      throw refusal("BadRequest", why);
    }
    const { timeoutS: timeout_s, ...others } = changed(cluster, { ...wished, profile: profile?.id });
    const changes = { ...others, ...(timeout_s === undefined ? {} : { timeout_s }) };
    const before = toCluster(queries.registry, cluster);
    const { action } = await begin(deps, writeContext(request), { inputs: given }, (wanted) => {
      const now = known(cluster.id);
      demandFree(queries.registry, now, "CLUSTER_UPDATE");
      return orderWish(wanted, clusterSubject(now), { what: "update", changes, profileOnly });
    });
    return accepted(request, reply, queries.agent, action).send({ cluster: before });
  });

  app.delete<Path>("/clusters/:id", { config: WRITE }, async (request, reply) => {
    const { id: identity } = request.params;
    const isForced = forceIn(request);
    const { id } = known(identity);
    const { action } = await begin(deps, writeContext(request), { inputs: {} }, (wanted) => {
      const cluster = known(id);
      if (!isForced) {
        demandIdleCluster(cluster, identity);
        if (!deps.deletesInUse) demandBare(queries.registry, cluster, identity);
        demandUnused(queries.registry, "cluster", id);
      }
      return orderWish(wanted, clusterSubject(cluster), { what: "delete", isForced });
    });
    // Cancel other actions on the cluster that is being deleted.
    for (const { id: job, ops } of liveJobs(queries.registry)) {
      const { cluster, id: other } = ops[0]?.params ?? {};
      if (cluster === id && other !== action) await deps.jobs.cancel(job, writeContext(request));
    }
    return accepted(request, reply, queries.agent, action).type("application/json").send("null");
  });

  app.post<Path>("/clusters/:id/actions", { config: WRITE }, async (request, reply) => {
    const token = tokenIn(request);
    if (token !== null) {
      const action = await completeLifecycle(deps, request, { cluster: known(request.params.id), token });
      return accepted(request, reply, queries.agent, action).send({ action });
    }
    const asked = actionIn(request, deps);
    const { id } = known(request.params.id);
    const { action } = await begin(deps, writeContext(request), asked, (wanted) => {
      const cluster = known(id);
      demandFree(queries.registry, cluster, asked.name);
      return orderWish(
        wanted,
        clusterSubject(cluster),
        allowedForCluster(request, cluster, asked.order(cluster)),
      );
    });
    return accepted(request, reply, queries.agent, action).send({ action });
  });

  app.post<Path>("/clusters/:id/ops", { config: WRITE }, async (request, reply) => {
    demandVersion(request, 4);
    const asked = operationIn(request, deps);
    const { id } = known(request.params.id);
    const { action } = await begin(deps, writeContext(request), asked, (wanted) => {
      const cluster = known(id);
      const order = asked.order(cluster);
      demandFree(queries.registry, cluster, asked.name);
      return orderWish(wanted, clusterSubject(cluster), order);
    });
    return accepted(request, reply, queries.agent, action).send({ action });
  });

  app.get<Path>("/clusters/:id/attrs/*", { config: READ }, async (request) => {
    demandVersion(request, 2);
    const path = request.params["*"];
    const steps = stepsOf(path);
    const { id } = known(request.params.id);
    const nodes = [...queries.registry.elasticNodes.values()].filter(({ cluster }) => cluster === id);
    const shown = nodes
      .sort((a, b) => (a.id < b.id ? -1 : 1))
      .map((node) => ({
        ...toNode(queries.registry, node, { isTold: true }),
        ...(path.includes("details") ? { details: toDetails(queries, node, seesSecrets(request)) } : {}),
      }));
    return { cluster_attributes: attributesOf(shown, steps) };
  });

  app.get<Path>(
    "/clusters/:id/policies",
    { config: shows("elasticClusters", "policies") },
    async (request) => {
      // Report an invalid query before an unknown cluster.
      listed(request, [], BINDINGS);
      const bound = boundPolicies(queries.registry, known(request.params.id));
      return { cluster_policies: listed(request, bound, BINDINGS).map(toBinding) };
    },
  );
  app.get<Path>(
    "/clusters/:id/policies/:policy",
    { config: shows("elasticClusters", "policies") },
    async ({ params }) => {
      const cluster = known(params.id);
      const policy = demand(queries.registry.policies, "policy", params.policy);
      const bound = boundPolicies(queries.registry, cluster).find((one) => one.policy.id === policy.id);
      if (bound === undefined) {
        const why = `The policy '${params.policy}' is not found attached to the specified cluster '${params.id}'.`;
        throw refusal("PolicyBindingNotFound", why);
      }
      return { cluster_policy: toBinding(bound) };
    },
  );
};

/** Reads `force` from the query or the body. */
export function forceIn({ query, body }: { readonly query: unknown; readonly body: unknown }): boolean {
  const asked = queryFlag(query as Record<string, string>, "force");
  return asked ?? (isMap(body) ? (flagIn(body, "force") ?? false) : false);
}

const UNDER_WAY = new Set(["creating", "updating", "deleting", "recovering"]);

function demandIdleCluster({ status }: ElasticCluster, identity: string): void {
  if (!UNDER_WAY.has(status)) return;
  const why = `The cluster '${identity}' is in status ${status.toUpperCase()}.`;
  throw refusal("ActionInProgress", why, 1);
}

/** Guards against accidentally deleting policy bindings and receivers along with their cluster. */
function demandBare(
  { receivers }: SenlinDeps["queries"]["registry"],
  { id, policies }: ElasticCluster,
  identity: string,
): void {
  if (policies.length > 0) throw inUse("cluster", identity, "there is still policy(s) attached to it.");
  if (receivers.values().some(({ cluster }) => cluster === id))
    throw inUse("cluster", identity, "there is still receiver(s) associated with it.");
}
