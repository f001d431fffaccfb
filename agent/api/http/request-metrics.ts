import type { FastifyInstance } from "fastify";

import { isInternalRequest } from "#agent/api/auth/caller-network-origin.ts";
import type { Metrics } from "#agent/ports/metrics.ts";

/** All other HTTP methods share one label, so clients cannot inflate metric cardinality. */
const METHODS = new Set(["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"]);

/** Records metrics for completed requests, except streams and blocking reads, whose duration is meaningless. */
export function registerRequestMetrics(app: FastifyInstance, metrics: Metrics): void {
  app.addHook("onResponse", (request, reply, done) => {
    const { url: route, config } = request.routeOptions;
    const { dialect = "none", routine } = config;
    if (routine !== "stream" && !request.waited && !isInternalRequest(request)) {
      const method = METHODS.has(request.method) ? request.method : "other";
      const seconds = reply.elapsedTime / 1000;
      metrics.recordRequest({ dialect, method, route, status: reply.statusCode, seconds });
    }
    done();
  });
}
