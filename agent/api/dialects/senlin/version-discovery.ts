import type { FastifyRequest } from "fastify";
import { Type } from "typebox";

import { each, object, Text } from "#agent/api/openapi/operation.ts";
import { versionText } from "#agent/api/openstack/microversions.ts";

import { senlinBaseUrl } from "./submit-action.ts";
import { DISCOVERY, defineRoutes } from "./route-access.ts";
import { CLUSTERING } from "./microversions.ts";
import { returnsOne, under } from "./operation-docs.ts";

const MULTIPLE_CHOICES = 300;

export const VersionView = object({
  ...each("id min_version max_version status", Text),
  links: Type.Array(object(each("rel href", Text))),
});

/** Version discovery routes. Clients follow the links, so these keep the request's base URL. */
export const versionRoutes = defineRoutes("Service", (route, { queries }) => {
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
    route(`GET ${path}`, DISCOVERY)
      .describe("listVersions", "List API versions")
      .with({ responses: { 300: { body: under("versions", Type.Array(VersionView)) } } })
      .handle(async (request, reply) => reply.code(MULTIPLE_CHOICES).send({ versions: [document(request)] }));
  }
  route("GET /clustering/v1", DISCOVERY)
    .describe("getVersion", "Get the supported microversion range", returnsOne("version", VersionView))
    .handle(async (request) => ({ version: document(request) }));
});
