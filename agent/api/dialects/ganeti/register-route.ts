import type { FastifyInstance, FastifyRequest } from "fastify";

import type { Gate, ResponseSource } from "#agent/api/http/access-control.ts";
import { NOT_MODIFIED } from "#agent/api/http/response-cache.ts";

import { unsupportedMedia } from "./errors.ts";
import { toPythonJson } from "./python-json.ts";

interface Route {
  readonly method: "GET" | "PUT" | "POST" | "DELETE";
  readonly url: string;
  readonly config: { readonly dialect: "ganeti"; readonly gate: Gate; readonly shows?: ResponseSource };
  /** The response contains a secret and must not be cached. */
  readonly isSecret?: true;
}

/** Registers a route whose handler returns a value to serialize, or an already serialized buffer. */
export function serve(
  app: FastifyInstance,
  { method, url, config, isSecret }: Route,
  handler: (request: FastifyRequest) => unknown,
): void {
  app.route({
    method,
    url,
    config,
    handler: async (request, reply) => {
      const response = await handler(request);
      if (response === NOT_MODIFIED) return reply.code(304).send();
      reply.header("content-type", "application/json");
      if (isSecret) reply.header("cache-control", "no-store");
      return reply.send(Buffer.isBuffer(response) ? response : toPythonJson(response));
    },
  });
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
