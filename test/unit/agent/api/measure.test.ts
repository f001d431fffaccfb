import { fastify } from "fastify";
import { expect, test } from "vitest";

import { registerMeasure } from "#agent/api/measure.ts";
import type { AnsweredRequest } from "#agent/ports/metrics.ts";

test("records the duration in seconds from request start to response end", async () => {
  await using app = fastify();
  const answered: AnsweredRequest[] = [];
  /** Fastify's elapsed time for the request in milliseconds, before and after the metrics hook. */
  const elapsed: number[] = [];
  const look = (): void => {
    app.addHook("onResponse", async (_request, reply) => void elapsed.push(reply.elapsedTime));
  };
  look();
  registerMeasure(app, {
    contentType: "",
    render: () => Promise.resolve(""),
    answered: (request) => void answered.push(request),
  });
  look();
  app.get("/", () => "done");
  await app.inject("/");
  const [before = 0, after = 0] = elapsed;
  expect(before).toBeGreaterThan(0);
  expect(answered).toMatchObject([{ dialect: "none", method: "GET", status: 200 }]);
  expect(answered[0]?.seconds).toBeGreaterThanOrEqual(before / 1000);
  expect(answered[0]?.seconds).toBeLessThanOrEqual(after / 1000);
});
