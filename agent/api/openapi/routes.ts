import type { FastifyReply } from "fastify";

import type { ServerName } from "#agent/api/dialect-servers.ts";
import { routePlugin } from "#agent/api/http/declare-route.ts";
import { OPEN } from "#agent/api/native/route-access.ts";
import type { Route } from "#agent/api/http/route-table.ts";
import { AppError } from "#shared/errors/app-error.ts";

import type { Published } from "./render-api-docs.ts";
import { AnyObject, returnsText } from "./operation.ts";

const BASE_PATH = "/muster/v1/openapi";

export interface OpenApiDeps {
  readonly names: readonly ServerName[];
  readonly routesOf: (name: ServerName) => Promise<readonly Route[]>;
}

/**
 * Serves each API's OpenAPI document and HTML page. Public, since they hold no cluster data. The generator is loaded on
 * first request and its output cached.
 */
export const openApiRoutes = routePlugin<OpenApiDeps>("Agent", (route, { names, routesOf }) => {
  const cache = new Map<ServerName, Promise<Published>>();
  const build = async (name: ServerName): Promise<Published> => {
    const { publish } = await import("./render-api-docs.ts");
    return publish(name, await routesOf(name), BASE_PATH);
  };
  const send = async (reply: FastifyReply, requested: string): Promise<FastifyReply> => {
    const name = names.find((one) => requested === one || requested === `${one}.json`);
    if (name === undefined)
      throw new AppError(
        "not_found",
        { what: `the API ${requested}` },
        `unknown API; the APIs are ${names.join(", ")}`,
      );
    const published = cache.get(name) ?? build(name);
    cache.set(name, published);
    const { json, page, policy } = await published;
    if (requested !== name) return reply.type("application/json; charset=utf-8").send(json);
    return reply.type("text/html; charset=utf-8").header("content-security-policy", policy).send(page);
  };

  route(`GET ${BASE_PATH}`, OPEN)
    .describe("getApiPage", "Get this API's reference as an HTML page", returnsText("text/html"))
    .handle((_request, reply) => send(reply, "native"));
  route(`GET ${BASE_PATH}/:api`, OPEN)
    .describe("getApiDocument", "Get the OpenAPI document of an API", {
      pathParams: {
        api: "`native.json`, `redis.json`, `orchestrator.json`, `ganeti.json`, `senlin.json` or `cinder.json`. Without `.json`, the response is an HTML page.",
      },
      responses: { 200: { body: AnyObject } },
    })
    .handle(({ params }, reply) => send(reply, params.api));
});
