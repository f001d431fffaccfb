import type { ServerResponse } from "node:http";

import type { FastifyInstance, FastifyRequest } from "fastify";

declare module "fastify" {
  interface FastifyRequest {
    /** The raw response; null only on a server without `registerDisconnectTracking`. */
    answer: ServerResponse | null;
  }
}

/** Call once, before any hook or route that blocks on a client's behalf. */
export function registerHangUps(app: FastifyInstance): void {
  app.decorateRequest("answer", null);
  app.addHook("onRequest", (request, reply, done) => {
    request.answer = reply.raw;
    done();
  });
}

/**
 * Aborts when the client disconnects before the response is complete. Fastify's `request.signal` fires too early: as
 * soon as the body is read and Node closes the incoming stream.
 */
export function hangUpSignal({ answer }: Pick<FastifyRequest, "answer">): AbortSignal {
  const controller = new AbortController();
  const hangUp = (): void => {
    if (answer?.writableFinished === false) controller.abort();
  };
  if (answer?.closed === true) hangUp();
  else answer?.once("close", hangUp);
  return controller.signal;
}
