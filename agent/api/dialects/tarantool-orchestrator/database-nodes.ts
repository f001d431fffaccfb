import type { Target } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { DetectedNodes } from "#shared/contract/tarantool-orchestrator.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { restoreMaskedSecrets } from "#shared/lib/mask-secrets.ts";

import { queryNodeHealth, NodeHealth } from "./database-node-health.ts";
import { queryConfigProgress, hasDeclaredDatabases } from "./config-rollout-progress.ts";
import {
  READ_NODE_HEALTH,
  READ_DETECTED,
  READ_NODE,
  READ_NODES,
  WRITE,
  defineRoutes,
} from "./route-access.ts";
import { NodeListCache } from "./node-list-cache.ts";
import { NodePath, RegisterBody, UpdateBody } from "./body-schemas.ts";
import {
  DONE,
  maskLogins,
  ok,
  nodeViewerFor,
  toWireNode,
  type NodeViewer,
  NodeView,
} from "./response-views.ts";
import { byUuid, enveloped, NO_DATA, withLogins } from "./operation-docs.ts";
import { detectedNodes, nodesByUuid } from "#shared/registry/queries/staged-configuration.ts";
import { requireChangeableNode } from "./native-only-databases.ts";

// The records that If-Match is checked against.
const NODES: Target = { topic: "nodes", id: "" };
const node = (uuid: string): Target => ({ topic: "nodes", id: uuid });

/** Detected and registered nodes: Orchestrator API reference, "Configuring registry". */
export const nodeRoutes = defineRoutes("Nodes", (route, { commands, queries }, app) => {
  const lists = app.routeState(() => new WeakMap<NodeViewer, NodeListCache>());

  route("GET /api/v1/registry/nodes/new", READ_DETECTED)
    .describe("listDetectedNodes", "List nodes that are not registered yet", enveloped(DetectedNodes))
    .handle(async () => ok(detectedNodes(queries.registry)));

  route("GET /api/v1/registry/nodes/status", READ_NODE_HEALTH)
    .describe("listNodeStatuses", "Get the status of all nodes, by UUID")
    .with(enveloped(byUuid(NodeHealth)))
    .handle(async () => {
      const uuids = nodesByUuid(queries.registry).map(({ uuid }) => uuid);
      const health = await queryNodeHealth(queries, uuids);
      return ok(Object.fromEntries(uuids.map((uuid) => [uuid, health.of(uuid)])));
    });

  route("POST /api/v1/registry/node", WRITE, { body: RegisterBody })
    .describe("registerNode", "Register a detected node", NO_DATA)
    .handle(async (request) => {
      const { uuid, zone_id, uri, user, repl_user, cfg } = request.body;
      requireChangeableNode(queries.registry, uuid);
      const logins = { ...(user !== undefined && { user }), ...(repl_user !== undefined && { repl_user }) };
      await commands.submit(
        { type: "node.register", uuid, zone_id, uri, ...logins, cfg: cfg ?? {} },
        writeContext(request, NODES),
      );
      return DONE;
    });

  route("PUT /api/v1/registry/node/:node", WRITE, { params: NodePath, body: UpdateBody })
    .describe("changeNode", "Change the specified fields of a node", NO_DATA)
    .handle(async (request) => {
      const { zone_id, uri, user, repl_user, cfg } = request.body;
      const uuid = request.params.node;
      requireChangeableNode(queries.registry, uuid);
      const stored = queries.registry.nodes.get(uuid);
      // A masked login that is written back leaves the real one as it is.
      const view = stored && (user ?? repl_user) !== undefined ? maskLogins(stored) : undefined;
      const passed = {
        ...(zone_id !== undefined && { zone_id }),
        ...(uri !== undefined && { uri }),
        ...(user !== undefined && user !== view?.user && { user }),
        ...(repl_user !== undefined && repl_user !== view?.replUser && { repl_user }),
        ...(cfg !== undefined && { cfg: restoreMaskedSecrets(cfg, stored?.cfg ?? {}) }),
      };
      await commands.submit({ type: "node.update", uuid, ...passed }, writeContext(request, node(uuid)));
      return DONE;
    });

  route("GET /api/v1/registry/node", READ_NODES)
    .describe("listNodes", "List registered nodes, by UUID", withLogins(byUuid(NodeView)))
    .handle(async (request, reply) => {
      const viewNode = nodeViewerFor(request, queries);
      const list = lists.get(viewNode) ?? new NodeListCache((node) => toWireNode(viewNode(node)));
      lists.set(viewNode, list);
      const { registry } = queries;
      void reply.type("application/json; charset=utf-8");
      if (!hasDeclaredDatabases(registry)) return reply.send(list.body(registry));
      const nodes = nodesByUuid(registry);
      const uuids = nodes.map(({ uuid }) => uuid);
      return reply.send(list.text(nodes, await queryConfigProgress(queries, uuids, request)));
    });

  // Returns a one-entry map: the API reference uses the same shape for one node and for all.
  route("GET /api/v1/registry/node/:node", READ_NODE, { params: NodePath })
    .describe("getNode", "Get a node, in an object keyed by the node's UUID", withLogins(byUuid(NodeView)))
    .handle(async (request) => {
      const uuid = request.params.node;
      const found = queries.registry.nodes.get(uuid);
      if (found === undefined) throw new AppError("node_not_registered", { node: uuid });
      const view = toWireNode(nodeViewerFor(request, queries)(found));
      const progress = await queryConfigProgress(queries, [uuid], request);
      return ok(Object.fromEntries([[uuid, { ...view, ...progress.get(uuid) }]]));
    });

  route("DELETE /api/v1/registry/node/:node", WRITE, { params: NodePath })
    .describe("unregisterNode", "Unregister a node", NO_DATA)
    .handle(async (request) => {
      const uuid = request.params.node;
      requireChangeableNode(queries.registry, uuid);
      await commands.submit({ type: "node.unregister", uuid }, writeContext(request, node(uuid)));
      return DONE;
    });
});
