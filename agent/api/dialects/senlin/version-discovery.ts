import type { FastifyPluginAsync, FastifyRequest } from "fastify";

import { versionText } from "#agent/api/openstack/microversions.ts";

import { senlinBaseUrl } from "./submit-action.ts";
import type { SenlinDeps } from "./deps.ts";
import { DISCOVERY } from "./route-access.ts";
import { CLUSTERING } from "./microversions.ts";

const MULTIPLE_CHOICES = 300;

/** Version discovery routes. Clients follow the links, so these keep the request's base URL. */
export const versionRoutes: FastifyPluginAsync<Pick<SenlinDeps, "queries">> = async (app, { queries }) => {
  const document = (request: FastifyRequest) => ({
    id: versionText(CLUSTERING.min),
    links: [
      { href: senlinBaseUrl(request, queries.agent), rel: "self" },
      { href: "https://docs.openstack.org/api-ref/clustering", rel: "help" },
    ],
    max_version: versionText(CLUSTERING.max),
    "media-types": [{ base: "application/json", type: "application/vnd.openstack.clustering-v1+json" }],
    min_version: versionText(CLUSTERING.min),
    status: "CURRENT",
    updated: "2016-01-18T00:00:00Z",
  });
  for (const path of ["/clustering", "/clustering/versions", "/versions"]) {
    app.get(path, { config: DISCOVERY }, async (request, reply) =>
      reply.code(MULTIPLE_CHOICES).send({ versions: [document(request)] }),
    );
  }
  app.get("/clustering/v1", { config: DISCOVERY }, async (request) => ({ version: document(request) }));
};
