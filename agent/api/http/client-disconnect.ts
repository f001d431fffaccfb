import type { ServerResponse } from "node:http";

import type { FastifyInstance, FastifyRequest } from "fastify";

declare module "fastify" {
  interface FastifyRequest {
    /** The raw response; null only on a server without `registerDisconnectTracking`. */
    response: ServerResponse | null;
  }
}

/** Tracks client disconnects. Call once, before any hook or route that blocks on a client's behalf. */
export function registerDisconnectTracking(app: FastifyInstance): void {
  app.decorateRequest("response", null);
  app.addHook("onRequest", (request, reply, done) => {
    request.response = reply.raw;
    done();
  });
}

/**
 * Aborts when the client disconnects before the response is complete. Fastify's `request.signal` fires too early: as
 * soon as the body is read and Node closes the incoming stream.
 */
export function disconnectSignal({ response }: Pick<FastifyRequest, "response">): AbortSignal {
  const controller = new AbortController();
  const onClose = (): void => {
    if (response?.writableFinished === false) controller.abort();
  };
  if (response?.closed === true) onClose();
  else response?.once("close", onClose);
  return controller.signal;
}
