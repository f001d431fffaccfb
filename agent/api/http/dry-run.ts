import type { FastifyInstance, FastifyReply, FastifyRequest } from "fastify";

import type { WriteContext } from "#agent/api/ports.ts";
import { RISKS, type Risk } from "./destructive-routes.ts";
import { DRY_RUN_PATH } from "#shared/contract/dry-run.ts";
import type { Loss } from "#shared/model/data-loss-warning.ts";

// A dry run is routed and authorized like the real request. Only the handlers of risky routes run, and agent/api/data-loss-review.ts
// stops them at their first write. Recovery and yield write no command, so their handlers stop themselves.

/** Matches the URL prefix of a dry run. Slashes may be doubled, as everywhere in a path. */
const PREFIX = new RegExp(`^${DRY_RUN_PATH.replaceAll("/", "/+")}(?=/)`);

/** Thrown in place of a write during a dry run, to unwind the route handler. */
export class DryRunEnded extends Error {
  readonly losses: readonly Loss[];

  constructor(losses: readonly Loss[]) {
    super("the dry run has ended");
    this.losses = losses;
  }
}

export function withoutDryRun(url: string): string {
  return url.replace(PREFIX, "");
}

export function isDryRun({ originalUrl }: FastifyRequest): boolean {
  return PREFIX.test(originalUrl);
}

export function reviewOf(request: FastifyRequest): WriteContext["review"] {
  if (isDryRun(request)) return "dry_run";
  if (riskOf(request) !== "guarded") return undefined;
  const { force } = request.query as { readonly force?: unknown };
  return force === true || force === "true" || force === "1" ? undefined : "guard";
}

export function registerDryRuns(app: FastifyInstance): void {
  app.addHook("preHandler", (request, reply, done) => {
    if (!isDryRun(request) || request.is404 || riskOf(request) !== undefined) return done();
    void sendLosses(reply, []);
  });
}

/** Sends a dry run's predicted losses as text, so that the route's own response schema does not apply. */
export function sendLosses(reply: FastifyReply, losses: readonly Loss[]): FastifyReply {
  return reply.code(200).type("application/json").send(JSON.stringify({ losses }));
}

function riskOf({ method, routeOptions }: FastifyRequest): Risk | undefined {
  return RISKS.get(`${method} ${routeOptions.url}`);
}
