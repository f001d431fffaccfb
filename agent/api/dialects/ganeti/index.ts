import type { FastifyPluginAsync } from "fastify";

import { registerErrorFormat } from "#agent/api/http/error-responses.ts";
import { trimBodies } from "#agent/api/http/trim-body-fields.ts";

import { createResponseCache } from "./response-cache.ts";
import { clusterRoutes } from "./cluster-config-routes.ts";
import { toGanetiError } from "./errors.ts";
import { filterRoutes } from "./job-filters.ts";
import { groupRoutes } from "./node-groups.ts";
import { infoRoutes } from "./cluster-info.ts";
import { instanceExportRoutes } from "./instance-export.ts";
import { instanceOperationRoutes } from "./instance-operations.ts";
import { instanceRoutes } from "./instances.ts";
import { jobRoutes } from "./jobs.ts";
import { networkRoutes } from "./networks.ts";
import { nodeChangeRoutes } from "./node-modification-routes.ts";
import { nodeMembershipRoutes } from "./node-add-remove-routes.ts";
import { nodeMoveRoutes } from "./node-evacuation.ts";
import { nodeRoutes } from "./nodes.ts";
import { queryRoutes } from "./resource-query-routes.ts";
import { rootRoutes } from "./api-discovery-routes.ts";
import { type GanetiDeps, requireJsonContentType } from "./register-route.ts";
import { storageRoutes } from "./node-storage.ts";

const TRIMMED_FIELDS = [
  "address",
  "bridge",
  "destination",
  "gateway",
  "group_name",
  "instance_name",
  "ip",
  "link",
  "mac",
  "name",
  "network",
  "network_name",
  "new_name",
  "node",
  "node_name",
  "nodes",
  "os",
  "os_name",
  "os_type",
  "pnode",
  "remote_node",
  "src_node",
  "src_path",
  "target_node",
];

/** Ganeti's remote API. See docs/reference/api/ganeti.md for coverage and differences. */
export const ganetiDialect: FastifyPluginAsync<Omit<GanetiDeps, "responses">> = async (
  app,
  { commands, queries, jobs, clock },
) => {
  trimBodies(app, { fields: TRIMMED_FIELDS, whole: ["hvparams", "osparams"] });
  registerErrorFormat(app, toGanetiError, { paths: ["/2", "/version"], loginFirst: true });
  requireJsonContentType(app);
  const deps = {
    commands,
    queries,
    jobs,
    clock,
    responses: app.routeState(() => createResponseCache(queries)),
  };
  await app.register(rootRoutes, deps);
  await app.register(infoRoutes, deps);
  await app.register(clusterRoutes, deps);
  await app.register(nodeRoutes, deps);
  await app.register(nodeChangeRoutes, deps);
  await app.register(nodeMoveRoutes, deps);
  await app.register(nodeMembershipRoutes, deps);
  await app.register(storageRoutes, deps);
  await app.register(groupRoutes, deps);
  await app.register(instanceRoutes, deps);
  await app.register(instanceOperationRoutes, deps);
  await app.register(instanceExportRoutes, deps);
  await app.register(networkRoutes, deps);
  await app.register(filterRoutes, deps);
  await app.register(jobRoutes, deps);
  await app.register(queryRoutes, deps);
};
