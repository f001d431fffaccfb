import type { FastifyInstance, FastifyRequest, FastifyContextConfig } from "fastify";

import {
  type DeclareRoute,
  type Endpoint,
  mapHandler,
  routeBuilder,
  type RouteBuilder,
  routePlugin,
} from "#agent/api/http/declare-route.ts";
import { NOT_MODIFIED, type ResponseCache } from "#agent/api/http/response-cache.ts";
import type { ApiDeps, Jobs } from "#agent/api/ports.ts";

import { unsupportedMedia } from "./errors.ts";
import { toPythonJson } from "./python-json.ts";
import { type OpcodeDetails, opcodeJob } from "./operation-docs.ts";
import type { OpcodeName } from "./opcodes.ts";
import { type OpcodeParams, parseOpcodeParams } from "./opcode-param-validation.ts";
import { type OpcodeWork, submit } from "./submit-job.ts";

/** A Ganeti route handler. Returns a value to serialize, or an already serialized buffer. */
type Handler = (request: FastifyRequest) => unknown;
export type GanetiRoute = (endpoint: Endpoint, config: FastifyContextConfig) => RouteBuilder<Handler>;

export interface GanetiDeps extends Pick<ApiDeps, "commands" | "queries" | "clock"> {
  readonly jobs: Jobs;
  readonly responses: ResponseCache;
}

/** Creates a plugin of Ganeti routes, like `routePlugin`, but serializes responses as Python does. */
export function defineRoutes(chapter: string, declare: (route: GanetiRoute, deps: GanetiDeps) => void) {
  return routePlugin<GanetiDeps>(chapter, (route, deps) => declare(withPythonJson(route), deps));
}

function withPythonJson(route: DeclareRoute): GanetiRoute {
  return (endpoint, config) =>
    mapHandler(route(endpoint, config), (handler: Handler) => async (request, reply) => {
      const response = await handler(request);
      if (response === NOT_MODIFIED) return reply.code(304).send();
      reply.header("content-type", "application/json");
      return reply.send(Buffer.isBuffer(response) ? response : toPythonJson(response));
    });
}

/** Returns the opcode parameters taken from the URL. */
export type UrlParams = (request: FastifyRequest) => OpcodeParams;
type OpcodeHandler = (params: OpcodeParams, request: FastifyRequest) => Omit<OpcodeWork, "name" | "params">;

/** Declares routes that parse one opcode from the request, and submit the handler's work as a job. */
export function opcodeRoutes(route: GanetiRoute, jobs: Jobs) {
  return (endpoint: Endpoint, config: FastifyContextConfig, name: OpcodeName, urlParams?: UrlParams) =>
    routeBuilder<OpcodeHandler, OpcodeDetails>((workOf, id, summary, details) =>
      route(endpoint, config)
        .describe(id, summary, opcodeJob(name, details))
        .handle((request) => {
          const params = parseOpcodeParams(name, request.body, urlParams?.(request) ?? {});
          return submit(jobs, request, { name, params, ...workOf(params, request) });
        }),
    );
}

/**
 * Rejects bodies whose Content-Type is not JSON (a charset is allowed), as Ganeti does. This also blocks cross-site
 * requests, which cannot set that type.
 */
export function requireJsonContentType(app: FastifyInstance): void {
  app.addHook("onRequest", (request, _reply, done) => {
    const { headers, rawHeaders } = request.raw;
    const hasBody = Number(headers["content-length"] ?? 0) > 0 || headers["transfer-encoding"] !== undefined;
    // Read the raw headers: the parsed Content-Type gets overwritten with JSON.
    const at = rawHeaders.findIndex((text, i) => i % 2 === 0 && text.toLowerCase() === "content-type");
    const type = at < 0 ? "" : (rawHeaders[at + 1] ?? "");
    done(hasBody && !/^\s*application\/json\s*(?:;|$)/i.test(type) ? unsupportedMedia() : undefined);
  });
}
