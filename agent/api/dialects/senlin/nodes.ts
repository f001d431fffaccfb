import type { FastifyReply, FastifyRequest } from "fastify";

import { canSeeSecrets } from "#agent/api/http/caller-context.ts";
import { AnyObject, Flag, Text } from "#agent/api/openapi/operation.ts";
import { nodeName } from "#shared/registry/queries/scaling-groups.ts";
import { resolveInstance } from "#shared/registry/queries/instances.ts";
import {
  actionJobSpec,
  type ActionOrder,
  nodeSubject,
  orderJobSpec,
} from "#shared/scaling-groups/action-job-specs.ts";
import { commands } from "#shared/scaling-groups/plans/action-steps.ts";
import { sizeWithOneMore } from "#shared/scaling-groups/plans/node-actions.ts";
import { specTypeNameOf, profileType } from "#shared/scaling-groups/profile-policy-validation.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { GroupNodeStatus, type GroupNode } from "#shared/registry/records/group-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { requireSize } from "./membership-action-parsers.ts";
import {
  replyAccepted,
  submitAction,
  requireClusterUnlocked,
  requireNodeUnlocked,
  isBusy,
  previewResult,
  canAddNodeConcurrently,
} from "./submit-action.ts";
import { parseRecovery } from "./cluster-action-parsers.ts";
import { parseForce } from "./clusters.ts";
import { badRequest, malformed, senlinError } from "./errors.ts";
import { requireResource, findResource, resourceNotFound, requireReferenced } from "./find-resource.ts";
import { BODY_SCHEMAS } from "./body-schemas.ts";
import { requireVersion, READ, readsTopics, WRITE, defineRoutes, OPERATE } from "./route-access.ts";
import { listCacheKey, createListCache } from "./list-cache.ts";
import { queuedJobSpec } from "./queued-job-spec.ts";
import { applyListQuery, oneOf, queryFlag, type Listing } from "./list-query.ts";
import { toDetails } from "./node-instance-details.ts";
import { operationOf } from "./validate-node-operation.ts";
import { authorizeNodeOrder } from "./operator-permissions.ts";
import { newProfileId, userNameOf, requireChanges, requireUnused } from "./profiles-and-policies.ts";
import { hasMicroversion } from "./microversions.ts";
import {
  booleanField,
  validateFields,
  isMap,
  mapField,
  nameField,
  singleEntry,
  unwrapBody,
  stringField,
  type Values,
} from "./body-validation.ts";
import { toNode, INITIAL_STATE, NodeView } from "./response-views.ts";
import {
  deletes,
  exchanges,
  NodeActionBody,
  NodeOperationBody,
  queryOf,
  returnsList,
  returnsOne,
  schemaOf,
  startsAction,
  under,
} from "./operation-docs.ts";
import { wholeVcpusOf } from "#shared/model/vcpus.ts";
import { GROUP_NODES_TOPIC, SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";
import { mapProfileValues, requireValues } from "#shared/model/workload-values.ts";
import { maskedProfileSpec } from "#shared/scaling-groups/instance-profile.ts";

/** Maximum queued node deletions per scaling group. */
const DELETIONS_MAX = 256;
/** The microversion that added `tainted` to nodes. */
const TAINTED_SINCE = 13;
const READ_TOPICS = [GROUP_NODES_TOPIC, SCALING_GROUPS_TOPIC, "profiles", "instances"] as const;

const NODE_LISTING: Listing<GroupNode> = {
  id: ({ id }) => id,
  filters: {
    cluster_id: { of: ({ cluster }) => cluster },
    name: { of: ({ name }) => name },
    status: {
      of: ({ status }) => status.toUpperCase(),
      read: oneOf([...GroupNodeStatus.enum.map((status) => status.toUpperCase()), "INIT"]),
    },
  },
  sorts: {
    init_at: ({ initAt }) => initAt,
    index: ({ index }) => index,
    name: ({ name }) => name,
    status: ({ status }) => status,
    created_at: ({ createdAt }) => createdAt,
    updated_at: ({ updatedAt }) => updatedAt,
  },
};

/** Senlin node routes. A node is an instance, standalone or in a scaling group. */
export const nodeRoutes = defineRoutes("Nodes", (route, deps, app) => {
  const { queries } = deps;
  const requireNode = (identity: string): GroupNode =>
    requireResource(queries.registry.groupNodes, "node", identity);
  const clusterOf = ({ cluster }: GroupNode): ScalingGroup | null =>
    cluster === null ? null : (queries.registry.scalingGroups.get(cluster) ?? null);
  const format = (request: FastifyRequest, node: GroupNode) =>
    toNode(queries.registry, node, { includesTainted: hasMicroversion(request, TAINTED_SINCE) });

  const cache = createListCache(app, queries, READ_TOPICS);
  route("GET /nodes", readsTopics(...READ_TOPICS))
    .describe("listNodes", "List nodes")
    .with(returnsList("nodes", NodeView, { ...queryOf(NODE_LISTING), cluster_id: Text }))
    .handle(async (request, reply) => {
      const text = cache.text(listCacheKey(request), () => {
        const query = request.query as Record<string, string | undefined>;
        const { cluster_id: identity } = query;
        if (identity !== undefined && identity !== "") {
          const cluster = findResource(queries.registry.scalingGroups, identity);
          if (cluster === null) throw badRequest(`Cannot find the given cluster: ${identity}.`);
          query["cluster_id"] = cluster.id;
        }
        const includesTainted = hasMicroversion(request, TAINTED_SINCE);
        const nodes = applyListQuery(request, queries.registry.groupNodes.values(), NODE_LISTING);
        return { nodes: nodes.map((node) => toNode(queries.registry, node, { includesTainted })) };
      });
      return reply.type("application/json").send(text);
    });

  route("GET /nodes/:id", READ)
    .describe("getNode", "Get a node", returnsOne("node", NodeView, { query: { show_details: Flag } }))
    .handle(async (request) => {
      const isDetailed = queryFlag(request.query as Record<string, string>, "show_details") ?? false;
      const node = requireNode(request.params.id);
      const view = format(request, node);
      return {
        node: isDetailed ? { ...view, details: toDetails(queries, node, canSeeSecrets(request)) } : view,
      };
    });

  route("POST /nodes", WRITE)
    .describe("createNode", "Create a node", exchanges("node", BODY_SCHEMAS.newNode, 202, NodeView))
    .handle(async (request, reply) => {
      const given = validateFields(unwrapBody(request.body, "node"), BODY_SCHEMAS.newNode);
      const own = {
        name: nameField(given) ?? "",
        role: stringField(given, "role") ?? "",
        metadata: mapField(given, "metadata") ?? {},
      };
      const profileId = stringField(given, "profile_id") ?? "";
      const profile = requireReferenced(queries.registry.profiles, "profile", profileId);
      const desired = stringField(given, "cluster_id") ?? "";
      const owner =
        desired === "" ? null : requireReferenced(queries.registry.scalingGroups, "cluster", desired);
      const id: string = crypto.randomUUID();
      const { action, spec } = await submitAction(deps, request, { inputs: {} }, (requested) => {
        const cluster =
          owner === null ? null : requireResource(queries.registry.scalingGroups, "cluster", owner.id);
        if (cluster === null) {
          const by = userNameOf(request);
          const order = { what: "create_node", id, ...own, by, profile: profile.id } as const;
          return orderJobSpec(requested, nodeSubject({ id, name: own.name, cluster }), order);
        }
        if (queries.registry.profiles.get(cluster.profile)?.type !== profile.type)
          throw badRequest("Node and cluster have different profile type, operation aborted.");
        if (!canAddNodeConcurrently(queries.registry, cluster))
          requireClusterUnlocked(queries.registry, cluster, "NODE_CREATE");
        requireSize(cluster, sizeWithOneMore(queries, cluster));
        const { role, metadata } = own;
        const order = { what: "create_member", id, role, metadata, profile: profile.id } as const;
        const name = nodeName(cluster, cluster.nextIndex, id);
        return orderJobSpec(requested, nodeSubject({ id, name, cluster: cluster.id }), order);
      });
      const includesTainted = hasMicroversion(request, TAINTED_SINCE);
      const created = previewResult(deps, spec, (state) =>
        toNode(state, requireResource(state.groupNodes, "node", id), { includesTainted }),
      );
      const node = { ...created, ...INITIAL_STATE, physical_id: null };
      return replyAccepted(request, reply, queries.agent, action).send({ node });
    });

  route("PATCH /nodes/:id", WRITE)
    .describe("changeNode", "Change a node", exchanges("node", BODY_SCHEMAS.nodeChange, 202, NodeView))
    .handle(async (request, reply) => {
      const { tainted: _tainted, ...older } = BODY_SCHEMAS.nodeChange;
      const schema = hasMicroversion(request, TAINTED_SINCE) ? BODY_SCHEMAS.nodeChange : older;
      const given = validateFields(unwrapBody(request.body, "node", true), schema);
      const requested = {
        name: nameField(given),
        role: stringField(given, "role"),
        metadata: mapField(given, "metadata"),
        tainted: booleanField(given, "tainted"),
      };
      const node = requireNode(request.params.id);
      const profile = newProfileId(queries.registry, given, "node", node.profile);
      const { profile: another, ...changes } = requireChanges(node, { ...requested, profile });
      const before = format(request, node);
      const { action } = await submitAction(deps, request, { inputs: given }, (desired) => {
        const current = requireNode(node.id);
        requireNodeUnlocked(current, "NODE_UPDATE");
        const order = { what: "update_node", node: current.id, changes, profile: another ?? null } as const;
        return orderJobSpec(desired, nodeSubject(current), order);
      });
      return replyAccepted(request, reply, queries.agent, action).send({ node: before });
    });

  route("DELETE /nodes/:id", WRITE)
    .describe("deleteNode", "Delete a node", deletes("Delete the node even if it is busy."))
    .handle(async (request, reply) => {
      const isForced = parseForce(request);
      const { id } = requireNode(request.params.id);
      const { action } = await submitAction(deps, request, { inputs: {} }, (desired) => {
        const node = requireNode(id);
        const cluster = clusterOf(node);
        if (!isForced && node.work !== null) {
          const why = `The node '${request.params.id}' is in status ${node.status.toUpperCase()}.`;
          throw senlinError("ActionInProgress", why, 1);
        }
        if (!isForced) requireUnused(queries.registry, "node", id);
        const order = { what: "delete_node", node: id, isForced } as const;
        const subject = nodeSubject(node);
        if (cluster === null) return orderJobSpec(desired, subject, order);
        if (isBusy(queries.registry, cluster)) {
          const wait = { order, subject, maxQueued: DELETIONS_MAX, what: "deletions" };
          return queuedJobSpec(queries.registry, desired, cluster, wait);
        }
        requireClusterUnlocked(queries.registry, cluster, "NODE_DELETE");
        return orderJobSpec(desired, subject, order);
      });
      return replyAccepted(request, reply, queries.agent, action).type("application/json").send("null");
    });

  const act = async (
    request: FastifyRequest,
    reply: FastifyReply,
    { name, inputs, order }: { name: string; inputs: Values; order: (node: GroupNode) => ActionOrder },
  ) => {
    const { id } = requireNode((request.params as { readonly id: string }).id);
    const { action } = await submitAction(deps, request, { inputs }, (desired) => {
      const node = requireNode(id);
      requireNodeUnlocked(node, name);
      return orderJobSpec(desired, nodeSubject(node), authorizeNodeOrder(request, node, order(node)));
    });
    return replyAccepted(request, reply, queries.agent, action).send({ action });
  };

  route("POST /nodes/:id/actions", OPERATE)
    .describe("actOnNode", "Check or recover a node", startsAction(NodeActionBody))
    .handle(async (request, reply) => {
      const [key, given] = singleEntry(request.body, "action", ".");
      if (key !== "check" && key !== "recover") throw malformed(`Unrecognized action '${key}' specified`);
      if (!isMap(given)) throw malformed("The params provided is not a map.");
      if (key === "check") {
        const order = (node: GroupNode) => ({ what: "check_node", node: node.id }) as const;
        return act(request, reply, { name: "NODE_CHECK", inputs: given, order });
      }
      const fields = ["operation", "operation_params", "check", "delete_timeout", "force_recreate"];
      const order = (node: GroupNode) =>
        ({ what: "recover_node", node: node.id, ...parseRecovery(given, fields) }) as const;
      return act(request, reply, { name: "NODE_RECOVER", inputs: given, order });
    });

  route("POST /nodes/:id/ops", OPERATE)
    .describe("operateNode", "Run an operation on a node (since 1.4)", startsAction(NodeOperationBody))
    .handle(async (request, reply) => {
      requireVersion(request, 4);
      const only = singleEntry(request.body, "operation", ".");
      const order = (node: GroupNode) => {
        const { operation } = operationOf(only, queries.registry.profiles.get(node.profile)?.type ?? "");
        return { what: "operate_node", node: node.id, operation } as const;
      };
      return act(request, reply, { name: "NODE_OPERATION", inputs: Object.fromEntries([only]), order });
    });

  const parseAdoption = (body: unknown) => {
    const given = validateFields(isMap(body) ? body : {}, BODY_SCHEMAS.adoption);
    const type = stringField(given, "type") ?? "";
    if (profileType(type) === undefined) throw resourceNotFound("profile_type", type);
    const identity = stringField(given, "identity") ?? "";
    const instance = resolveInstance(queries.registry, identity);
    if (instance === undefined) throw badRequest(`The instance '${identity}' could not be found.`);
    const clear = requireValues(instance, queries.logins.cipher);
    return { given, type, instance, spec: specOf(clear, type, mapField(given, "overrides") ?? {}) };
  };

  route("POST /nodes/adopt-preview", WRITE)
    .describe("previewAdoption", "Preview the profile spec for adopting an instance (since 1.7)")
    .with(
      returnsOne("node_profile", under("node_preview", AnyObject), { body: schemaOf(BODY_SCHEMAS.adoption) }),
    )
    .handle(async (request) => {
      requireVersion(request, 7);
      return { node_profile: { node_preview: parseAdoption(request.body).spec } };
    });

  route("POST /nodes/adopt", WRITE)
    .describe("adoptNode", "Adopt an instance as a node (since 1.7)")
    .with(returnsOne("node", NodeView, { body: schemaOf(BODY_SCHEMAS.adoption) }))
    .handle(async (request) => {
      requireVersion(request, 7);
      const { given, type, instance, spec } = parseAdoption(request.body);
      const own = {
        id: crypto.randomUUID(),
        name: nameField(given) ?? instance.name,
        role: stringField(given, "role") ?? "",
        metadata: mapField(given, "metadata") ?? {},
        by: userNameOf(request),
      };
      const profile = crypto.randomUUID();
      const overrides = mapField(given, "overrides");
      const maskedOverrides = overrides && {
        overrides: maskedProfileSpec({ properties: overrides })["properties"],
      };
      await submitAction(deps, request, { inputs: { ...given, ...maskedOverrides } }, (desired) => {
        const created: Command = {
          type: "profile.create",
          id: profile,
          name: `prof-${own.name}`.slice(0, 255),
          kind: type,
          spec: mapProfileValues(spec, queries.logins.cipher.encrypt),
          metadata: {},
          by: own.by,
        };
        const adopt: Command = {
          type: "elasticnode.adopt",
          ...own,
          profile,
          instance: instance.uuid,
          action: desired.action,
        };
        const subject = nodeSubject({ ...own, cluster: null });
        return actionJobSpec(desired, "NODE_ADOPT", subject, [commands(created, adopt)]);
      });
      const node = findResource(queries.registry.groupNodes, own.id);
      if (node === null) throw badRequest(`The instance '${instance.name}' is already a node.`);
      return { node: format(request, node) };
    });
});

/** Derives a profile spec that would reproduce this instance. */
function specOf(
  { name, system: image, memory, vcpus, params, disks }: Instance,
  full: string,
  overrides: Values,
) {
  const [, type = "", version = ""] = /^(.*)-([^-]*)$/.exec(full) ?? [];
  if (type === "os.heat.stack")
    throw badRequest(`The instance '${name}' is not a Heat stack; choose another profile type.`);
  const { command } = params;
  const own =
    type === "os.nova.server"
      ? { name, flavor: `${wholeVcpusOf({ vcpus })}x${memory.max}`, image, metadata: params }
      : type === "container.dockerinc.docker"
        ? { name, image, ...(command === undefined ? {} : { command }) }
        : { system: image, memory: memory.max, vcpus, params, disks: disks.map(({ size }) => size) };
  const spec = { type, version, properties: { ...own, ...overrides } };
  return specTypeNameOf(spec) === full ? spec : { ...spec, version };
}
