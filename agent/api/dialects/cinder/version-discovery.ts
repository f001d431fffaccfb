import type { FastifyRequest } from "fastify";
import { Type } from "typebox";

import { each, object, returns, Text } from "#agent/api/openapi/operation.ts";
import { baseUrl } from "#agent/api/openstack/base-url.ts";
import { versionText } from "#agent/api/openstack/microversions.ts";

import { DISCOVERY, defineRoutes } from "./route-access.ts";
import { VOLUME } from "./microversions.ts";

const MULTIPLE_CHOICES = 300;

export const VersionView = object({
  ...each("id status version min_version updated", Text),
  links: Type.Array(object(each("rel href", Text))),
});
const Versions = object({ versions: Type.Array(VersionView) });

/**
 * Version discovery routes. `GET /` is routed to `/volume` if the request names the volume service. Any requested
 * microversion is accepted, so that newer clients can discover the supported range.
 */
export const versionRoutes = defineRoutes("Versions", (route, { queries, identity }, app) => {
  const documentAt = (request: FastifyRequest, path: string): object => {
    request.microversion = VOLUME.max;
    return { versions: [volumeVersionDocument(`${baseUrl(request, queries.agent)}${path}`)] };
  };
  route("GET /volume", DISCOVERY)
    .describe("listVersions", "List API versions", { responses: { 300: { body: Versions } } })
    .handle(async (request, reply) => {
      // A client that requested `/` gets links without the `/volume` prefix.
      const path = request.originalUrl.startsWith("/volume") ? "/volume/v3/" : "/v3/";
      return reply.code(MULTIPLE_CHOICES).send(documentAt(request, path));
    });
  app.get("/volume/v3", { config: DISCOVERY }, async (request) => documentAt(request, "/volume/v3/"));
  // Both volume and Identity clients request `/v3`; each reads its own key of the response.
  route("GET /v3", DISCOVERY)
    .describe("getVersion", "Get the supported microversion range", returns(Versions))
    .handle(async (request) => {
      const own = documentAt(request, "/v3/");
      return identity
        ? { ...own, version: identityVersionDocument(`${baseUrl(request, queries.agent)}/v3/`) }
        : own;
    });
});

function identityVersionDocument(self: string): object {
  return {
    id: "v3.14",
    status: "stable",
    updated: "2020-04-07T00:00:00Z",
    links: [{ rel: "self", href: self }],
    "media-types": [{ base: "application/json", type: "application/vnd.openstack.identity-v3+json" }],
  };
}

function volumeVersionDocument(self: string): object {
  return {
    id: "v3.0",
    status: "CURRENT",
    version: versionText(VOLUME.max),
    min_version: versionText(VOLUME.min),
    updated: "2022-08-31T00:00:00Z",
    links: [
      { rel: "describedby", type: "text/html", href: "https://docs.openstack.org/" },
      { rel: "self", href: self },
    ],
    "media-types": [{ base: "application/json", type: "application/vnd.openstack.volume+json;version=3" }],
  };
}
