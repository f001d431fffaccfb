import type { FastifyPluginAsync } from "fastify";

import { addOpenStackHeaders, negotiateVersions } from "#agent/api/openstack/microversions.ts";
import { registerErrorFormat } from "#agent/api/http/error-responses.ts";
import { trimBodies } from "#agent/api/http/trim-body-fields.ts";

import { serviceInfoRoutes } from "./service-info.ts";
import { actionRoutes } from "./action-and-event-routes.ts";
import { clusterRoutes } from "./clusters.ts";
import type { SenlinDeps } from "./route-dependencies.ts";
import { RouteNotFound, toSenlinError } from "./errors.ts";
import { READ } from "./route-access.ts";
import { nodeRoutes } from "./nodes.ts";
import { profileRoutes, policyRoutes } from "./profiles-and-policies.ts";
import { receiverRoutes, webhookRoutes } from "./webhook-receivers.ts";
import { CLUSTERING } from "./microversions.ts";
import { typeRoutes } from "./profile-policy-type-routes.ts";
import { versionRoutes } from "./version-discovery.ts";

/** The Senlin clusters API: docs/reference/api/senlin.md. Requests for `/v1` that name the clustering service are routed to `/clustering/v1`. */
export const senlinDialect: FastifyPluginAsync<SenlinDeps> = async (app, deps) => {
  const prefix = "/clustering/v1";
  trimBodies(app, {
    fields: ["cluster_id", "identity", "name", "nodes", "policy_id", "profile_id"],
    whole: ["config", "metadata", "params", "spec"],
  });
  registerErrorFormat(app, toSenlinError, { paths: ["/clustering", "/v1/webhooks"], unknown: READ.gate });
  addOpenStackHeaders(app, CLUSTERING, ["x-openstack-request-id"]);
  await app.register(versionRoutes, deps);
  await app.register(async (api) => {
    negotiateVersions(api, CLUSTERING);
    for (const routes of [
      serviceInfoRoutes,
      profileRoutes,
      policyRoutes,
      typeRoutes,
      clusterRoutes,
      nodeRoutes,
      actionRoutes,
      receiverRoutes,
      webhookRoutes,
    ]) {
      await api.register(routes, { ...deps, prefix });
    }
    // Webhooks also work without the service prefix, so that callers need not know the API.
    await api.register(webhookRoutes, { ...deps, prefix: "/v1" });
    // Senlin never returns 405: an unsupported method is a 404.
    api.all("/clustering/*", { config: { ...READ, isErrorStub: true } }, async ({ originalUrl }) => {
      throw new RouteNotFound(originalUrl);
    });
  });
};
