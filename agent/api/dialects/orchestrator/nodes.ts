import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";

import type { Commands, Queries, Target } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/route-helpers.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { restoreMaskedSecrets } from "#shared/lib/mask-secrets.ts";
import { detectedNodes, nodesByUuid } from "#shared/registry/queries/nodes.ts";

import { queryNodeHealth } from "./node-status.ts";
import { queryConfigProgress, hasDeclaredDatabases } from "./config-progress.ts";
import { READ_NODE_HEALTH, READ_DETECTED, READ_NODE, READ_NODES, WRITE } from "./route-access.ts";
import { NodeListCache } from "./node-list-cache.ts";
import { NodePath, RegisterBody, UpdateBody } from "./schemas.ts";
import { DONE, maskLogins, ok, nodeViewerFor, toWireNode, type NodeViewer } from "./wire-format.ts";

// The records that If-Match is checked against.
const NODES: Target = { topic: "nodes", id: "" };
const node = (uuid: string): Target => ({ topic: "nodes", id: uuid });

/** Detected and registered nodes: Orchestrator API reference, "Configuring registry". */
export const nodeRoutes: FastifyPluginAsyncTypebox<{ commands: Commands; queries: Queries }> = async (
  app,
  { commands, queries },
) => {
  const lists = new WeakMap<NodeViewer, NodeListCache>();

  app.get("/api/v1/registry/nodes/new", { config: READ_DETECTED }, async () =>
    ok(detectedNodes(queries.registry)),
  );

  app.get("/api/v1/registry/nodes/status", { config: READ_NODE_HEALTH }, async () => {
    const uuids = nodesByUuid(queries.registry).map(({ uuid }) => uuid);
    const health = await queryNodeHealth(queries, uuids);
    return ok(Object.fromEntries(uuids.map((uuid) => [uuid, health.of(uuid)])));
  });

  app.post("/api/v1/registry/node", { config: WRITE, schema: { body: RegisterBody } }, async (request) => {
    const { uuid, zone_id, uri, user, repl_user, cfg } = request.body;
    const logins = { ...(user !== undefined && { user }), ...(repl_user !== undefined && { repl_user }) };
    await commands.submit(
      { type: "node.register", uuid, zone_id, uri, ...logins, cfg: cfg ?? {} },
      writeContext(request, NODES),
    );
    return DONE;
  });

  app.put(
    "/api/v1/registry/node/:node",
    { config: WRITE, schema: { params: NodePath, body: UpdateBody } },
    async (request) => {
      const { zone_id, uri, user, repl_user, cfg } = request.body;
      const uuid = request.params.node;
      const stored = queries.registry.nodes.get(uuid);
      // A masked login that is written back leaves the real one as it is.
      const view = stored && maskLogins(stored);
      const passed = {
        ...(zone_id !== undefined && { zone_id }),
        ...(uri !== undefined && { uri }),
        ...(user !== undefined && user !== view?.user && { user }),
        ...(repl_user !== undefined && repl_user !== view?.replUser && { repl_user }),
        ...(cfg !== undefined && { cfg: restoreMaskedSecrets(cfg, stored?.cfg ?? {}) }),
      };
      await commands.submit({ type: "node.update", uuid, ...passed }, writeContext(request, node(uuid)));
      return DONE;
    },
  );

  app.get("/api/v1/registry/node", { config: READ_NODES }, async (request, reply) => {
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
  app.get(
    "/api/v1/registry/node/:node",
    { config: READ_NODE, schema: { params: NodePath } },
    async (request) => {
      const uuid = request.params.node;
      const found = queries.registry.nodes.get(uuid);
      if (found === undefined) throw new AppError("node_not_registered", { node: uuid });
      const view = toWireNode(nodeViewerFor(request, queries)(found));
      const progress = await queryConfigProgress(queries, [uuid], request);
      return ok(Object.fromEntries([[uuid, { ...view, ...progress.get(uuid) }]]));
    },
  );

  app.delete(
    "/api/v1/registry/node/:node",
    { config: WRITE, schema: { params: NodePath } },
    async (request) => {
      const uuid = request.params.node;
      await commands.submit({ type: "node.unregister", uuid }, writeContext(request, node(uuid)));
      return DONE;
    },
  );
};
