import type { FastifyPluginAsync } from "fastify";

import type { Commands, Jobs, Queries } from "#agent/api/ports.ts";
import { registerErrorFormat, trimBodies } from "#agent/api/http/route-helpers.ts";

import { createResponseCache } from "./response-cache.ts";
import { clusterRoutes } from "./cluster.ts";
import { toGanetiError } from "./errors.ts";
import { filterRoutes } from "./job-filters.ts";
import { groupRoutes } from "./groups.ts";
import { infoRoutes } from "./cluster-info.ts";
import { instanceExportRoutes } from "./instance-export.ts";
import { instanceOperationRoutes } from "./instance-operations.ts";
import { instanceRoutes } from "./instances.ts";
import { jobRoutes } from "./jobs.ts";
import { networkRoutes } from "./networks.ts";
import { nodeChangeRoutes } from "./node-changes.ts";
import { nodeMembershipRoutes } from "./node-membership.ts";
import { nodeMoveRoutes } from "./node-evacuation.ts";
import { nodeRoutes } from "./nodes.ts";
import { queryRoutes } from "./query.ts";
import { rootRoutes } from "./discovery.ts";
import { requireJsonContentType } from "./register-route.ts";
import { storageRoutes } from "./node-storage.ts";
import { tagRoutes } from "./tags.ts";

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

/** Ganeti's remote API. See docs/api/ganeti.md for coverage and differences. */
export const ganetiDialect: FastifyPluginAsync<{
  commands: Commands;
  queries: Queries;
  jobs: Jobs;
}> = async (app, { commands, queries, jobs }) => {
  trimBodies(app, { fields: TRIMMED_FIELDS, whole: ["hvparams", "osparams"] });
  registerErrorFormat(app, toGanetiError, { paths: ["/2", "/version"], loginFirst: true });
  requireJsonContentType(app);
  const responses = createResponseCache(queries);
  await app.register(rootRoutes);
  await app.register(infoRoutes, { queries });
  await app.register(clusterRoutes, { queries, jobs });
  await app.register(nodeRoutes, { queries, jobs, responses });
  await app.register(nodeChangeRoutes, { queries, commands, jobs });
  await app.register(nodeMoveRoutes, { queries, jobs });
  await app.register(nodeMembershipRoutes, { queries, commands, jobs });
  await app.register(storageRoutes, { queries, jobs });
  await app.register(groupRoutes, { queries, jobs, responses });
  await app.register(instanceRoutes, { queries, jobs, responses });
  await app.register(instanceOperationRoutes, { queries, jobs });
  await app.register(instanceExportRoutes, { queries, jobs });
  await app.register(networkRoutes, { queries, jobs, responses });
  await app.register(filterRoutes, { queries, commands });
  await app.register(tagRoutes, { queries, jobs });
  await app.register(jobRoutes, { queries, jobs });
  await app.register(queryRoutes, { queries });
};
