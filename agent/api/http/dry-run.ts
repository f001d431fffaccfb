import { hash } from "node:crypto";

import type { FastifyInstance, FastifyReply, FastifyRequest } from "fastify";

import type { WriteContext } from "#agent/api/ports.ts";
import { RISKS, type Risk } from "./destructive-routes.ts";
import {
  ACCEPTED_LOSSES_HEADER,
  DRY_RUN_PATH,
  needsConfirmation,
  type Losses,
} from "#shared/contract/dry-run.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Loss } from "#shared/model/data-loss-warning.ts";

// A dry run is routed and authorized like the real request. Only the handlers of risky routes run, and agent/api/data-loss-review.ts
// stops them at their first write. Recovery and yield write no command, so their handlers stop themselves.

declare module "fastify" {
  interface FastifyContextConfig {
    /** Set for a harmless route whose handler validates a dry run too, and then calls `endIfDryRun`. */
    readonly validatesDryRun?: true;
  }
}

/** Matches the URL prefix of a dry run. Slashes may be doubled, as everywhere in a path. */
const PREFIX = new RegExp(`^${DRY_RUN_PATH.replaceAll("/", "/+")}(?=/)`);

/** Thrown in place of a write during a dry run, to unwind the route handler. */
export class DryRunEnded extends Error {
  readonly report: Losses;

  constructor(report: Losses) {
    super("the dry run has ended");
    this.report = report;
  }
}

type Review = Pick<WriteContext, "review" | "acceptedLosses">;

/** What a request is about to do to a cluster. */
export interface Outcome {
  readonly cluster: { readonly id: string; readonly name: string } | null;
  readonly losses: readonly Loss[];
  /** The changes that are shown besides the losses, and confirmed with them. */
  readonly changes?: readonly unknown[];
}

export function withoutDryRun(url: string): string {
  return url.replace(PREFIX, "");
}

export function isDryRun({ originalUrl }: FastifyRequest): boolean {
  return PREFIX.test(originalUrl);
}

/** Ends the dry run of a request that loses nothing. */
export function endIfDryRun(request: FastifyRequest): void {
  if (isDryRun(request)) throw new DryRunEnded({ losses: [] });
}

export function reviewOf(request: FastifyRequest): Review {
  if (isDryRun(request)) return { review: "dry_run" };
  const risk = riskOf(request);
  if (risk === undefined) return {};
  const { force } = request.query as { readonly force?: unknown };
  const isForced = force === true || force === "true" || force === "1";
  const accepted = request.headers[ACCEPTED_LOSSES_HEADER];
  return {
    ...(risk === "guarded" && !isForced && { review: "guard" }),
    ...(typeof accepted === "string" && { acceptedLosses: accepted }),
  };
}

export function needsReview({ review, acceptedLosses }: Review): boolean {
  return review !== undefined || acceptedLosses !== undefined;
}

export function reportOf({ cluster, losses, changes = [] }: Outcome): Losses {
  const confirmed = losses
    .filter((loss) => needsConfirmation(loss) && loss.identity?.length !== 0)
    .map(({ needs_force, text, identity = text }) => JSON.stringify([needs_force, identity]));
  return {
    losses: losses.map(({ of, text, needs_force }) => ({ of, text, needs_force })),
    ...(cluster && { cluster: cluster.name }),
    digest: hash("sha256", JSON.stringify([cluster?.id, confirmed.toSorted(), changes])),
  };
}

/** Returns if the write may go ahead. Throws `DryRunEnded`, or `change_refused` for losses that the caller has not accepted. */
export function enforceReview({ review, acceptedLosses }: Review, outcome: Outcome): void {
  const { losses, changes = [] } = outcome;
  const isHarmless = changes.length === 0 && !losses.some(needsConfirmation);
  if (acceptedLosses !== undefined && !isHarmless && acceptedLosses !== reportOf(outcome).digest) {
    const reason = "the cluster has changed since the plan was shown; review the new plan and try again";
    throw new AppError("change_refused", { what: "make this change", reason });
  }
  if (review === "dry_run") throw new DryRunEnded(reportOf(outcome));
  const needingForce = losses.filter((loss) => loss.needs_force).map(({ text }) => text);
  if (review !== "guard" || needingForce.length === 0) return;
  const reason = `${needingForce.join(" ")} To accept this, repeat with --force (API: force=true).`;
  throw new AppError("change_refused", { what: "make this change without losing data", reason });
}

export function registerDryRuns(app: FastifyInstance): void {
  app.addHook("preHandler", (request, reply, done) => {
    if (!isDryRun(request) || request.is404 || riskOf(request) !== undefined) return done();
    if (request.routeOptions.config.validatesDryRun) return done();
    void sendLosses(reply, { losses: [] });
  });
}

/** Sends a dry run's predicted losses as text, so that the route's own response schema does not apply. */
export function sendLosses(reply: FastifyReply, report: Losses): FastifyReply {
  const isGuarded = riskOf(reply.request) === "guarded";
  const losses = report.losses.map((loss) => ({ ...loss, needs_force: isGuarded && loss.needs_force }));
  return reply
    .code(200)
    .type("application/json")
    .send(JSON.stringify({ ...report, losses }));
}

function riskOf({ method, routeOptions }: FastifyRequest): Risk | undefined {
  return RISKS.get(`${method} ${routeOptions.url}`);
}
