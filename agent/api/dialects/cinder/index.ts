import type { FastifyPluginAsync } from "fastify";

import { addOpenStackHeaders, negotiateVersions } from "#agent/api/openstack/microversions.ts";
import { registerErrorFormat } from "#agent/api/http/error-responses.ts";
import { trimBodies } from "#agent/api/http/trim-body-fields.ts";
import { AppError } from "#shared/errors/app-error.ts";

import { clusterRoutes, pathNotFound } from "./clusters.ts";
import type { CinderDeps } from "./route-dependencies.ts";
import { toCinderError } from "./errors.ts";
import { READ } from "./route-access.ts";
import { VOLUME } from "./microversions.ts";
import { serviceRoutes } from "./services.ts";
import { versionRoutes } from "./version-discovery.ts";

/** Mount points: with or without the `/volume` service prefix, and with or without a project id. */
const PREFIXES = ["/v3", "/v3/:project", "/volume/v3", "/volume/v3/:project"];

/** The Cinder clusters API and its version discovery documents. See docs/reference/api/cinder.md. */
export const cinderDialect: FastifyPluginAsync<CinderDeps> = async (app, deps) => {
  trimBodies(app, { fields: ["binary", "name"] });
  registerErrorFormat(app, toCinderError, { paths: ["/v3", "/volume"], unknown: READ.gate });
  addOpenStackHeaders(app, VOLUME, ["x-openstack-request-id", "x-compute-request-id"]);
  await app.register(versionRoutes, deps);
  await app.register(async (api) => {
    negotiateVersions(api, VOLUME);
    for (const prefix of PREFIXES) {
      await api.register(clusterRoutes, { ...deps, prefix });
      await api.register(serviceRoutes, { ...deps, prefix });
    }
    // Cinder never returns 405: an unsupported method is a 404.
    for (const path of ["/v3/*", "/volume/*"]) {
      api.all(path, { config: READ }, async ({ originalUrl }) => {
        throw pathNotFound(originalUrl);
      });
    }
    for (const path of ["/volume/clusters", "/volume/clusters/*"]) {
      api.all(path, { config: READ }, async ({ originalUrl }) => {
        const why = "The endpoint of the volume service must end with /v3.";
        throw new AppError("not_found", { what: originalUrl }, why);
      });
    }
  });
};
