import type { FastifyPluginAsync } from "fastify";

import type { Commands, Queries } from "#agent/api/ports.ts";
import { registerErrorFormat } from "#agent/api/http/error-responses.ts";
import { trimBodies } from "#agent/api/http/trim-body-fields.ts";

import { toOrchestratorError } from "./errors.ts";
import { registerStringCoercion } from "./coerce-strings.ts";
import { READ } from "./route-access.ts";
import { nodeRoutes } from "./database-nodes.ts";
import { replicaSetRoutes } from "./replica-sets.ts";
import { routerRoutes } from "./routers.ts";
import { shardingRoutes } from "./sharding.ts";
import { versionRoutes } from "./config-versions.ts";
import { zoneRoutes } from "./zones.ts";

/** The Orchestrator API under `/api/v1`. See docs/reference/api/orchestrator.md for coverage. */
export const orchestratorDialect: FastifyPluginAsync<{ commands: Commands; queries: Queries }> = async (
  app,
  { commands, queries },
) => {
  trimBodies(app, { fields: ["hostname_name", "instance_uuid", "name", "uri", "uuid"], whole: ["cfg"] });
  registerStringCoercion(app);
  registerErrorFormat(app, toOrchestratorError, { paths: ["/api/v1"], unknown: READ.gate });
  await app.register(zoneRoutes, { commands, queries });
  await app.register(nodeRoutes, { commands, queries });
  await app.register(routerRoutes, { commands, queries });
  await app.register(replicaSetRoutes, { commands, queries });
  await app.register(versionRoutes, { commands, queries });
  await app.register(shardingRoutes, { commands, queries });
};
