import type { FastifyPluginAsync, FastifyRequest } from "fastify";

import { baseUrl } from "#agent/api/openstack/base-url.ts";
import { versionText } from "#agent/api/openstack/microversions.ts";

import type { CinderDeps } from "./deps.ts";
import { DISCOVERY } from "./route-access.ts";
import { VOLUME } from "./microversions.ts";

const MULTIPLE_CHOICES = 300;

/**
 * Version discovery routes. `GET /` is routed to `/volume` if the request names the volume service. Any requested
 * microversion is accepted, so that newer clients can discover the supported range.
 */
export const versionRoutes: FastifyPluginAsync<Omit<CinderDeps, "commands">> = async (
  app,
  { queries, identity },
) => {
  const documentAt = (request: FastifyRequest, path: string): object => {
    request.microversion = VOLUME.max;
    return { versions: [volumeVersionDocument(`${baseUrl(request, queries.agent)}${path}`)] };
  };
  app.get("/volume", { config: DISCOVERY }, async (request, reply) => {
    // A client that requested `/` gets links without the `/volume` prefix.
    const path = request.originalUrl.startsWith("/volume") ? "/volume/v3/" : "/v3/";
    return reply.code(MULTIPLE_CHOICES).send(documentAt(request, path));
  });
  app.get("/volume/v3", { config: DISCOVERY }, async (request) => documentAt(request, "/volume/v3/"));
  // Both volume and Identity clients request `/v3`; each reads its own key of the response.
  app.get("/v3", { config: DISCOVERY }, async (request) => {
    const own = documentAt(request, "/v3/");
    return identity
      ? { ...own, version: identityVersionDocument(`${baseUrl(request, queries.agent)}/v3/`) }
      : own;
  });
};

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
