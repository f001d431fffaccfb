import type { FastifyPluginAsync } from "fastify";

import { registerErrorFormat } from "#agent/api/http/error-responses.ts";
import { trimBodies } from "#agent/api/http/trim-body-fields.ts";

import { bdbActionRoutes } from "./database-action-routes.ts";
import { bdbChangeRoutes } from "./database-update.ts";
import { bdbTransferRoutes } from "./database-import-export.ts";
import { bdbStatsRoutes } from "./database-stats.ts";
import { bdbRoutes } from "./databases.ts";
import { bootstrapRoutes } from "./bootstrap.ts";
import { checkRoutes } from "./health-checks.ts";
import { clusterRoutes } from "./cluster.ts";
import type { RedisDeps } from "./route-dependencies.ts";
import { toRedisError } from "./errors.ts";
import { READ } from "./route-access.ts";
import { jsonSchemaRoutes } from "./json-schema-route.ts";
import { licenseRoutes } from "./license.ts";
import { nodeStatusRoutes } from "./node-status.ts";
import { nodeActionRoutes } from "./node-removal-routes.ts";
import { nodeRoutes } from "./nodes.ts";
import { policyRoutes } from "./cluster-policy.ts";
import { userRoutes } from "./users.ts";
import { validateRoutes } from "./bootstrap-dry-run-routes.ts";

/** The Redis Enterprise API: bootstrap (with and without `/v1`) and cluster management. See docs/reference/api/redis.md. */
export const redisDialect: FastifyPluginAsync<RedisDeps> = async (app, deps) => {
  trimBodies(app, {
    fields: [
      "addr",
      "email",
      "external_addr",
      "name",
      "nodes",
      "rack_id",
      "second_rack_id",
      "slaves",
      "username",
    ],
  });
  // Scripts read 503 as "not a member yet" and 401 as "the cluster is up", so both take precedence over 404.
  registerErrorFormat(app, toRedisError, { paths: ["/v1", "/bootstrap"], unknown: READ.gate });
  await app.register(bootstrapRoutes, deps);
  await app.register(validateRoutes, deps);
  await app.register(nodeRoutes, deps);
  await app.register(nodeActionRoutes, deps);
  await app.register(nodeStatusRoutes, deps);
  await app.register(clusterRoutes, deps);
  await app.register(checkRoutes, deps);
  await app.register(policyRoutes, deps);
  await app.register(licenseRoutes, deps);
  await app.register(userRoutes, deps);
  await app.register(bdbRoutes, deps);
  await app.register(bdbChangeRoutes, deps);
  await app.register(bdbStatsRoutes, deps);
  await app.register(bdbTransferRoutes, deps);
  await app.register(bdbActionRoutes, deps);
  await app.register(jsonSchemaRoutes, deps);
};
