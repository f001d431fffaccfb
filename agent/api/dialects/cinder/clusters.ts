import type { FastifyError } from "fastify";
import { Type } from "typebox";

import { object, returns } from "#agent/api/openapi/operation.ts";
import { isAtLeast } from "#agent/api/openstack/microversions.ts";
import { STATUS_MESSAGES } from "#agent/api/openstack/status-messages.ts";
import { sendError } from "#agent/api/http/error-responses.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { type ServiceClusterView, serviceClusters } from "#shared/services/service-cluster-views.ts";

import { bodyError } from "./body-errors.ts";
import { toCinderError } from "./errors.ts";
import { filterClusters, type Query, FILTER_QUERY } from "./cluster-list-filters.ts";
import { findCluster } from "./find-cluster.ts";
import { READ, READ_CLUSTERS, defineRoutes, OPERATE } from "./route-access.ts";
import { parseDisabledReason } from "./disabled-reason.ts";
import { DisableBody, EnableBody } from "./body-schemas.ts";
import { CLUSTERS_SINCE, versionOf } from "./microversions.ts";
import { toDetail, toSummary, ChangedCluster, ClusterDetail, ClusterSummary } from "./cluster-view.ts";

const ClusterPath = Type.Object({ name: Type.String() });
const BinaryQuery = Type.Object({ binary: Type.Optional(Type.String()) });

const CHANGED = returns(object({ cluster: ChangedCluster }));

/** Routes of the Cinder clusters API. Any project id in the prefix is accepted, as Muster has no projects. */
export const clusterRoutes = defineRoutes("Clusters", (route, { commands, queries, clock }, app) => {
  const all = (): ServiceClusterView[] => serviceClusters(queries.registry, queries.membership, clock.now());

  app.setErrorHandler<FastifyError>((error, request, reply) =>
    sendError(request, reply, toCinderError, bodyError(error, request.body)),
  );
  app.addHook("onRequest", (request, _reply, done) => {
    if (!isAtLeast(versionOf(request), CLUSTERS_SINCE)) throw pathNotFound(request.originalUrl);
    done();
  });

  route("GET /clusters", READ_CLUSTERS)
    .describe("listClusters", "List clusters")
    .with(returns(object({ clusters: Type.Array(ClusterSummary) }), FILTER_QUERY))
    .handle(async (request) => {
      const version = versionOf(request);
      const chosen = filterClusters(request.query as Query, version, all());
      return { clusters: chosen.map((cluster) => toSummary(cluster, version)) };
    });

  route("GET /clusters/detail", READ_CLUSTERS)
    .describe("listClusterDetails", "List clusters with details")
    .with(returns(object({ clusters: Type.Array(ClusterDetail) }), FILTER_QUERY))
    .handle(async (request) => {
      const version = versionOf(request);
      const chosen = filterClusters(request.query as Query, version, all());
      return { clusters: chosen.map((cluster) => toDetail(cluster, version)) };
    });

  route("GET /clusters/:name", READ_CLUSTERS, { params: ClusterPath, querystring: BinaryQuery })
    .describe("getCluster", "Get a cluster", returns(object({ cluster: ClusterDetail })))
    .handle(async (request) => {
      const { params, query } = request;
      const cluster = findCluster(all(), params.name, query.binary || null);
      return { cluster: toDetail(cluster, versionOf(request)) };
    });

  route("PUT /clusters/disable", OPERATE, { body: DisableBody })
    .describe("disableCluster", "Disable a cluster", CHANGED)
    .handle(async (request) => {
      const { name, binary, disabled_reason } = request.body;
      const reason = parseDisabledReason(disabled_reason);
      const cluster = findCluster(all(), name, binary || null);
      await commands.submit(
        { type: "servicecluster.disable", id: cluster.id, reason },
        writeContext(request),
      );
      const changed = toSummary({ ...cluster, disabled: true }, versionOf(request));
      return { cluster: { ...changed, disabled_reason: reason } };
    });

  route("PUT /clusters/enable", OPERATE, { body: EnableBody })
    .describe("enableCluster", "Enable a cluster", CHANGED)
    .handle(async (request) => {
      const { name, binary } = request.body;
      const cluster = findCluster(all(), name, binary || null);
      await commands.submit({ type: "servicecluster.enable", id: cluster.id }, writeContext(request));
      const changed = toSummary({ ...cluster, disabled: false }, versionOf(request));
      return { cluster: { ...changed, disabled_reason: null } };
    });

  app.put("/clusters/:name", { config: READ }, async ({ originalUrl }) => {
    throw new AppError("not_found", { what: originalUrl }, "Unknown action");
  });
});

export function pathNotFound(url: string): AppError {
  return new AppError("not_found", { what: url }, STATUS_MESSAGES[404]);
}
