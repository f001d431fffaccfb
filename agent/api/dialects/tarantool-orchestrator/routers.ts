import { Texts } from "#agent/api/openapi/operation.ts";
import type { Target } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";

import { READ_ROUTERS, WRITE, defineRoutes } from "./route-access.ts";
import { NodePath, RouterBody } from "./body-schemas.ts";
import { DONE, ok } from "./response-views.ts";
import { enveloped, NO_DATA } from "./operation-docs.ts";
import { routersByUuid } from "#shared/registry/queries/staged-configuration.ts";
import { requireChangeableNode } from "./native-only-databases.ts";

const ROUTERS: Target = { topic: "routers", id: "" };

/** Router nodes: Orchestrator API reference, "Routers API". */
export const routerRoutes = defineRoutes("Nodes", (route, { commands, queries }) => {
  route("GET /api/v1/routers", READ_ROUTERS)
    .describe("listRouters", "List router UUIDs", enveloped(Texts))
    .handle(async () => ok(routersByUuid(queries.registry).map(({ uuid }) => uuid)));

  route("POST /api/v1/routers", WRITE, { body: RouterBody })
    .describe("addRouter", "Make a node a router", NO_DATA)
    .handle(async (request) => {
      const { uuid } = request.body;
      requireChangeableNode(queries.registry, uuid);
      await commands.submit({ type: "router.assign", uuid }, writeContext(request, ROUTERS));
      return DONE;
    });

  route("DELETE /api/v1/routers/:node", WRITE, { params: NodePath })
    .describe("removeRouter", "Remove the router role from a node", NO_DATA)
    .handle(async (request) => {
      const uuid = request.params.node;
      await commands.submit({ type: "router.release", uuid }, writeContext(request, ROUTERS));
      return DONE;
    });
});
