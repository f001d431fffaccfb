import { fastify } from "fastify";
import { expect, test } from "vitest";

import { registerRequestMetrics } from "#agent/api/http/request-metrics.ts";
import type { CompletedRequest } from "#agent/ports/metrics.ts";

test("records the duration in seconds from request start to response end", async () => {
  await using app = fastify();
  const recorded: CompletedRequest[] = [];
  /** Fastify's elapsed time for the request in milliseconds, before and after the metrics hook. */
  const elapsed: number[] = [];
  const addElapsedHook = (): void => {
    app.addHook("onResponse", async (_request, reply) => void elapsed.push(reply.elapsedTime));
  };
  addElapsedHook();
  registerRequestMetrics(app, {
    contentType: "",
    render: () => Promise.resolve(""),
    recordRequest: (request) => void recorded.push(request),
  });
  addElapsedHook();
  app.get("/", () => "done");
  await app.inject("/");
  const [before = 0, after = 0] = elapsed;
  expect(before).toBeGreaterThan(0);
  expect(recorded).toMatchObject([{ dialect: "none", method: "GET", status: 200 }]);
  expect(recorded[0]?.seconds).toBeGreaterThanOrEqual(before / 1000);
  expect(recorded[0]?.seconds).toBeLessThanOrEqual(after / 1000);
});
