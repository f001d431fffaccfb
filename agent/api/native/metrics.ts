import { returnsText } from "#agent/api/openapi/operation.ts";

import { READ, defineRoutes } from "./route-access.ts";

/** `GET metrics` returns this agent's metrics in the Prometheus text format. */
export const metricsRoutes = defineRoutes("Agent", (route, { metrics }) => {
  route("GET /metrics", { ...READ, routine: "probe" })
    .describe("getMetrics", "Get Prometheus metrics", returnsText("text/plain"))
    .handle(async (_request, reply) => reply.type(metrics.contentType).send(await metrics.render()));
});
