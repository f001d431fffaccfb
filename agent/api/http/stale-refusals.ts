import type { FastifyInstance, FastifyRequest } from "fastify";

import type { Queries, WriteAttempt } from "#agent/api/ports.ts";
import type { ReadCoordinator } from "#agent/api/read-consistency.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { classOf, type ErrorClass } from "#shared/errors/error-categories.ts";

// A handler looks names up in this agent's copy of the registry, which may lack what another agent has just written. So
// before its refusal is sent, the agent catches up with the leader, and runs the handler again if the copy was behind.

declare module "fastify" {
  interface FastifyRequest {
    /** Set during the first run of a write's handler. */
    attempt: WriteAttempt | null;
  }
}

/** The refusals that the registry's content can cause. A missing name in a body is often `bad_input`. */
const STATE_REFUSALS: ReadonlySet<ErrorClass> = new Set([
  "not_found",
  "bad_input",
  "forbidden",
  "exists",
  "in_use",
  "conflict",
  "unmet_condition",
]);

/** Thrown in place of a job that would only report a refusal, to unwind the handler. */
class RefusalDeferred extends Error {}

class FirstAttempt implements WriteAttempt {
  isRepeatable = true;

  beforeEffect(): void {
    this.isRepeatable = false;
  }

  beforeRefusal(): void {
    if (this.isRepeatable) throw new RefusalDeferred();
  }
}

/** Wraps the handlers of all writes that are registered from now on. */
export function registerCatchUpBeforeRefusal(
  app: FastifyInstance,
  deps: { readonly queries: Queries; readonly reads: Pick<ReadCoordinator, "catchUp"> },
): void {
  app.decorateRequest("attempt", null);
  app.addHook("onRoute", (route) => {
    if (route.config?.gate?.needs !== "quorum") return;
    const { handler } = route;
    route.handler = function (request, reply) {
      return runCaughtUp(request, () => handler.call(this, request, reply));
    };
  });

  async function runCaughtUp(request: FastifyRequest, run: () => unknown): Promise<unknown> {
    const [attempt, { index }] = [new FirstAttempt(), deps.queries.registry];
    request.attempt = attempt;
    try {
      return await run();
    } catch (error) {
      const isDeferred = error instanceof RefusalDeferred;
      const isRefusal = error instanceof AppError && STATE_REFUSALS.has(classOf(error.kind));
      if (!attempt.isRepeatable || !(isDeferred || isRefusal)) throw error;
      await deps.reads.catchUp(request);
      if (!isDeferred && deps.queries.registry.index === index) throw error;
    }
    request.attempt = null;
    return run();
  }
}
