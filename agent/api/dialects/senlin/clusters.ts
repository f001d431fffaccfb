import { Type } from "typebox";

import { canSeeSecrets, writeContext } from "#agent/api/http/caller-context.ts";
import { object, Text } from "#agent/api/openapi/operation.ts";
import { clusterSubject, orderJobSpec } from "#shared/scaling-groups/action-job-specs.ts";
import { commands } from "#shared/scaling-groups/plans/action-steps.ts";
import { checkSizeLimits } from "#shared/scaling-groups/resize-calculation.ts";
import { SCALING_GROUP_NODES_MAX } from "#shared/registry/limits.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { ScalingGroupStatus, type ScalingGroup } from "#shared/registry/records/scaling-group.ts";

import { attributesOf, parseJsonPath } from "./json-path.ts";
import { replyAccepted, submitAction, requireClusterUnlocked, previewResult } from "./submit-action.ts";
import { parseAction, parseClusterOperation } from "./cluster-action-parsers.ts";
import type { SenlinDeps } from "./route-dependencies.ts";
import { badRequest, senlinError } from "./errors.ts";
import { requireResource, requireReferenced } from "./find-resource.ts";
import { BODY_SCHEMAS } from "./body-schemas.ts";
import { requireVersion, READ, readsTopics, WRITE, defineRoutes, OPERATE } from "./route-access.ts";
import { listCacheKey, createListCache } from "./list-cache.ts";
import { completeLifecycle, parseLifecycleToken } from "./complete-deletion-hook.ts";
import { applyListQuery, oneOf, queryFlag, parseBoolean, type Listing } from "./list-query.ts";
import { toDetails } from "./node-instance-details.ts";
import { authorizeClusterOrder } from "./operator-permissions.ts";
import { newProfileId, userNameOf, requireChanges, requireUnused, inUse } from "./profiles-and-policies.ts";
import { hasMicroversion } from "./microversions.ts";
import {
  countField,
  booleanField,
  validateFields,
  isMap,
  mapField,
  nameField,
  unwrapBody,
  sizeField,
  stringField,
} from "./body-validation.ts";
import {
  type BoundPolicy,
  boundPolicies,
  toBinding,
  toCluster,
  toNode,
  INITIAL_STATE,
  BindingView,
  ClusterView,
} from "./response-views.ts";
import {
  ClusterActionBody,
  deletes,
  exchanges,
  NodeOperationBody,
  queryOf,
  returnsList,
  returnsOne,
  startsAction,
} from "./operation-docs.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC } from "#shared/registry/tables.ts";

const TIMEOUT_S = 3600;
/** The microversion that allows changing a cluster's profile without updating its nodes. */
const PROFILE_ONLY_SINCE = 6;
const READ_TOPICS = [SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC, "profiles"] as const;

const CLUSTER_LISTING: Listing<ScalingGroup> = {
  id: ({ id }) => id,
  quotesParams: true,
  filters: {
    name: { of: ({ name }) => name },
    status: {
      of: ({ status }) => status.toUpperCase(),
      read: oneOf([...ScalingGroupStatus.enum.map((status) => status.toUpperCase()), "CRITICAL"]),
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

const BINDINGS: Listing<BoundPolicy> = {
  id: ({ binding }) => binding.id,
  isUnpaged: true,
  filters: {
    enabled: { of: ({ binding }) => binding.enabled, read: parseBoolean },
    policy_name: { of: ({ policy }) => policy.name },
    policy_type: { of: ({ policy }) => policy.type },
  },
  sorts: { enabled: ({ binding }) => binding.enabled },
};

/** Scaling group routes. Changes run as asynchronous actions. */
export const clusterRoutes = defineRoutes("Clusters", (route, deps, app) => {
  const { queries } = deps;
  const requireCluster = (identity: string): ScalingGroup =>
    requireResource(queries.registry.scalingGroups, "cluster", identity);

  const cache = createListCache(app, queries, READ_TOPICS);
  route("GET /clusters", readsTopics(...READ_TOPICS))
    .describe("listClusters", "List clusters", returnsList("clusters", ClusterView, queryOf(CLUSTER_LISTING)))
    .handle(async (request, reply) => {
      const text = cache.text(listCacheKey(request), () => {
        const nodes = Map.groupBy(
          [...queries.registry.groupNodes.values()].sort((a, b) => a.index - b.index),
          ({ cluster }) => cluster,
        );
        const clusters = applyListQuery(request, queries.registry.scalingGroups.values(), CLUSTER_LISTING);
        return { clusters: clusters.map((one) => toCluster(queries.registry, one, nodes.get(one.id) ?? [])) };
      });
      return reply.type("application/json").send(text);
    });
  route("GET /clusters/:id", readsTopics(...READ_TOPICS))
    .describe("getCluster", "Get a cluster", returnsOne("cluster", ClusterView))
    .handle(async ({ params }) => ({ cluster: toCluster(queries.registry, requireCluster(params.id)) }));

  route("POST /clusters", WRITE)
    .describe("createCluster", "Create a cluster")
    .with(exchanges("cluster", BODY_SCHEMAS.newCluster, 202, ClusterView))
    .handle(async (request, reply) => {
      const given = validateFields(unwrapBody(request.body, "cluster"), BODY_SCHEMAS.newCluster);
      const max = SCALING_GROUP_NODES_MAX;
      const name = nameField(given) ?? "";
      const min_size = sizeField(given, "min_size", { min: 0, max }) ?? 0;
      const max_size = sizeField(given, "max_size", { min: -1, max }) ?? -1;
      const desired_capacity = sizeField(given, "desired_capacity", { min: 0, max }) ?? min_size;
      const timeout_s = countField(given, "timeout") ?? TIMEOUT_S;
      const metadata = mapField(given, "metadata") ?? {};
      const config = mapField(given, "config") ?? {};
      const profileId = stringField(given, "profile_id") ?? "";
      const profile = requireReferenced(queries.registry.profiles, "profile", profileId).id;
      const sizes = { minSize: min_size, maxSize: max_size, desired: desired_capacity };
      const error = checkSizeLimits(sizes, { ...sizes, strict: true });
      if (error !== null) throw badRequest(error);
      const id = crypto.randomUUID();
      const own = { id, name, profile, min_size, max_size, desired_capacity, timeout_s, metadata, config };
      const create = commands({ type: "elasticcluster.create", ...own, by: userNameOf(request) });
      const subject = clusterSubject({ id, name, timeoutS: timeout_s });
      const { action, spec } = await submitAction(deps, request, { inputs: {} }, (desired) =>
        orderJobSpec(desired, subject, { what: "fill" }, [create]),
      );
      const created = previewResult(deps, spec, (state) =>
        toCluster(state, requireResource(state.scalingGroups, "cluster", id), []),
      );
      return replyAccepted(request, reply, queries.agent, action).send({
        cluster: { ...created, ...INITIAL_STATE },
      });
    });

  route("PATCH /clusters/:id", WRITE)
    .describe("changeCluster", "Change a cluster; changing the profile replaces its nodes")
    .with(exchanges("cluster", BODY_SCHEMAS.clusterChange, 202, ClusterView))
    .handle(async (request, reply) => {
      const given = validateFields(unwrapBody(request.body, "cluster", true), BODY_SCHEMAS.clusterChange);
      const requested = {
        name: nameField(given),
        metadata: mapField(given, "metadata"),
        config: mapField(given, "config"),
        timeoutS: countField(given, "timeout"),
      };
      const parsed = booleanField(given, "profile_only") ?? false;
      const profileOnly = parsed && hasMicroversion(request, PROFILE_ONLY_SINCE);
      const cluster = requireCluster(request.params.id);
      if (cluster.status === "error")
        throw senlinError("FeatureNotSupported", "Updating a cluster in error state is not supported.");
      const profile = newProfileId(queries.registry, given, "cluster", cluster.profile);
      // The cluster's own profile is a change too if a failed update has left nodes on another.
      const isMixed = nodesOfCluster(queries.registry, cluster.id).some(
        (node) => node.profile !== cluster.profile,
      );
      const { timeoutS: timeout_s, ...others } = requireChanges(
        isMixed ? { ...cluster, profile: null } : cluster,
        { ...requested, profile },
      );
      const changes = { ...others, ...(timeout_s === undefined ? {} : { timeout_s }) };
      const before = toCluster(queries.registry, cluster);
      const { action } = await submitAction(deps, request, { inputs: given }, (desired) => {
        const current = requireCluster(cluster.id);
        requireClusterUnlocked(queries.registry, current, "CLUSTER_UPDATE");
        return orderJobSpec(desired, clusterSubject(current), { what: "update", changes, profileOnly });
      });
      return replyAccepted(request, reply, queries.agent, action).send({ cluster: before });
    });

  route("DELETE /clusters/:id", WRITE)
    .describe("deleteCluster", "Delete a cluster with its nodes")
    .with(deletes("Delete the cluster even if it is busy or has policies or receivers."))
    .handle(async (request, reply) => {
      const { id: identity } = request.params;
      const isForced = parseForce(request);
      const { id } = requireCluster(identity);
      const { action } = await submitAction(deps, request, { inputs: {} }, (desired) => {
        const cluster = requireCluster(id);
        if (!isForced) {
          requireIdleCluster(cluster, identity);
          if (!deps.deletesInUse()) requireNoAttachments(queries.registry, cluster, identity);
          requireUnused(queries.registry, "cluster", id);
        }
        return orderJobSpec(desired, clusterSubject(cluster), { what: "delete", isForced });
      });
      // Cancel other actions on the cluster that is being deleted.
      for (const { id: job, ops } of liveJobs(queries.registry)) {
        const { cluster, id: other } = ops[0]?.params ?? {};
        if (cluster === id && other !== action) await deps.jobs.cancel(job, writeContext(request));
      }
      return replyAccepted(request, reply, queries.agent, action).type("application/json").send("null");
    });

  route("POST /clusters/:id/actions", OPERATE)
    .describe("actOnCluster", "Resize, check or recover a cluster, or change its nodes or policies")
    .with(startsAction(ClusterActionBody))
    .handle(async (request, reply) => {
      const token = parseLifecycleToken(request);
      if (token !== null) {
        const action = await completeLifecycle(deps, request, requireCluster(request.params.id), token);
        return replyAccepted(request, reply, queries.agent, action).send({ action });
      }
      const parsed = parseAction(request, deps);
      const { id } = requireCluster(request.params.id);
      const { action } = await submitAction(deps, request, parsed, (desired) => {
        const cluster = requireCluster(id);
        requireClusterUnlocked(queries.registry, cluster, parsed.name);
        const order = authorizeClusterOrder(request, cluster, parsed.order(cluster));
        return orderJobSpec(desired, clusterSubject(cluster), order);
      });
      return replyAccepted(request, reply, queries.agent, action).send({ action });
    });

  route("POST /clusters/:id/ops", OPERATE)
    .describe(
      "operateCluster",
      "Run an operation on a cluster's nodes (since 1.4)",
      startsAction(NodeOperationBody),
    )
    .handle(async (request, reply) => {
      requireVersion(request, 4);
      const parsed = parseClusterOperation(request, deps);
      const { id } = requireCluster(request.params.id);
      const { action } = await submitAction(deps, request, parsed, (desired) => {
        const cluster = requireCluster(id);
        const order = parsed.order(cluster);
        requireClusterUnlocked(queries.registry, cluster, parsed.name);
        return orderJobSpec(desired, clusterSubject(cluster), order);
      });
      return replyAccepted(request, reply, queries.agent, action).send({ action });
    });

  route("GET /clusters/:id/attrs/*", READ)
    .describe("collectAttribute", "Collect an attribute from all nodes of a cluster (since 1.2)")
    .with(returnsList("cluster_attributes", object({ id: Text, value: Type.Unknown() })))
    .handle(async (request) => {
      requireVersion(request, 2);
      const path = request.params["*"];
      const steps = parseJsonPath(path);
      const { id } = requireCluster(request.params.id);
      const nodes = [...queries.registry.groupNodes.values()].filter(({ cluster }) => cluster === id);
      const views = nodes
        .sort((a, b) => (a.id < b.id ? -1 : 1))
        .map((node) => ({
          ...toNode(queries.registry, node, { includesTainted: true }),
          ...(path.includes("details") ? { details: toDetails(queries, node, canSeeSecrets(request)) } : {}),
        }));
      return { cluster_attributes: attributesOf(views, steps) };
    });

  route("GET /clusters/:id/policies", readsTopics(SCALING_GROUPS_TOPIC, "policies"))
    .describe("listBindings", "List a cluster's policies")
    .with(returnsList("cluster_policies", BindingView, queryOf(BINDINGS)))
    .handle(async (request) => {
      // Report an invalid query before an unknown cluster.
      applyListQuery(request, [], BINDINGS);
      const bound = boundPolicies(queries.registry, requireCluster(request.params.id));
      return { cluster_policies: applyListQuery(request, bound, BINDINGS).map(toBinding) };
    });
  route("GET /clusters/:id/policies/:policy", readsTopics(SCALING_GROUPS_TOPIC, "policies"))
    .describe("getBinding", "Get a policy attached to a cluster", returnsOne("cluster_policy", BindingView))
    .handle(async ({ params }) => {
      const cluster = requireCluster(params.id);
      const policy = requireResource(queries.registry.policies, "policy", params.policy);
      const bound = boundPolicies(queries.registry, cluster).find((one) => one.policy.id === policy.id);
      if (bound === undefined) {
        const why = `The policy '${params.policy}' is not found attached to the specified cluster '${params.id}'.`;
        throw senlinError("PolicyBindingNotFound", why);
      }
      return { cluster_policy: toBinding(bound) };
    });
});

export function parseForce({ query, body }: { readonly query: unknown; readonly body: unknown }): boolean {
  const parsed = queryFlag(query as Record<string, string>, "force");
  return parsed ?? (isMap(body) ? (booleanField(body, "force") ?? false) : false);
}

const IN_PROGRESS = new Set(["creating", "updating", "deleting", "recovering"]);

function requireIdleCluster({ status }: ScalingGroup, identity: string): void {
  if (!IN_PROGRESS.has(status)) return;
  const why = `The cluster '${identity}' is in status ${status.toUpperCase()}.`;
  throw senlinError("ActionInProgress", why, 1);
}

/** Guards against accidentally deleting policy bindings and receivers along with their cluster. */
function requireNoAttachments(
  { receivers }: SenlinDeps["queries"]["registry"],
  { id, policies }: ScalingGroup,
  identity: string,
): void {
  if (policies.length > 0) throw inUse("cluster", identity, "there is still policy(s) attached to it.");
  if (receivers.values().some(({ cluster }) => cluster === id))
    throw inUse("cluster", identity, "there is still receiver(s) associated with it.");
}
