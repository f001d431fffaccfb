import type { FastifyPluginAsyncTypebox } from "@fastify/type-provider-typebox";

import type { Commands, Queries, Target } from "#agent/api/ports.ts";
import { writeContext } from "#agent/api/http/route-helpers.ts";
import { routersByUuid } from "#shared/registry/queries/replica-sets.ts";

import { READ_ROUTERS, WRITE } from "./route-access.ts";
import { NodePath, RouterBody } from "./schemas.ts";
import { DONE, ok } from "./wire-format.ts";

const ROUTERS: Target = { topic: "routers", id: "" };

/** Router nodes: Orchestrator API reference, "Routers API". */
export const routerRoutes: FastifyPluginAsyncTypebox<{ commands: Commands; queries: Queries }> = async (
  app,
  { commands, queries },
) => {
  app.get("/api/v1/routers", { config: READ_ROUTERS }, async () =>
    ok(routersByUuid(queries.registry).map(({ uuid }) => uuid)),
  );

  app.post("/api/v1/routers", { config: WRITE, schema: { body: RouterBody } }, async (request) => {
    const { uuid } = request.body;
    await commands.submit({ type: "router.assign", uuid }, writeContext(request, ROUTERS));
    return DONE;
  });

  app.delete("/api/v1/routers/:node", { config: WRITE, schema: { params: NodePath } }, async (request) => {
    const uuid = request.params.node;
    const context = writeContext(request, { topic: "routers", id: uuid });
    await commands.submit({ type: "router.release", uuid }, context);
    return DONE;
  });
};
