import type { FastifyRequest } from "fastify";

import { disconnectSignal } from "./client-disconnect.ts";
import type { IndexStamps } from "#agent/api/qualified-log-indexes.ts";
import type { Principal, Target, WriteContext } from "#agent/api/ports.ts";
import { expectationOf, preconditionFailed } from "./conditional-requests.ts";
import { auditContextOf } from "./audit-context.ts";
import { reviewOf } from "./dry-run.ts";
import { contentEtag } from "./response-cache.ts";
import { AppError } from "#shared/errors/app-error.ts";

declare module "fastify" {
  interface FastifyInstance {
    /** Qualifies log indexes with the cluster id and incarnation. */
    history: IndexStamps;
  }
  interface FastifyRequest {
    /** The authenticated caller; null if the route needs no credentials. */
    principal: Principal | null;
  }
}

/** Whether the caller may see passwords, and secrets in options and parameters. */
export function canSeeSecrets({ principal }: FastifyRequest): boolean {
  return principal?.role === "admin";
}

/** An Idempotency-Key header is printable ASCII, used verbatim: any quotes are part of the key. */
const IDEMPOTENCY_KEY = /^[\x21-\x7e]{1,128}$/;

/**
 * Builds a write's context: caller, Idempotency-Key, If-Match condition and disconnect signal. `target` is the record
 * that a GET of the same path returns; without it, If-Match is rejected. Throws `bad_request`, `unauthenticated` or
 * `precondition_failed`.
 */
export function writeContext(request: FastifyRequest, target: Target | null = null): WriteContext {
  const by = request.principal;
  if (by === null) throw new AppError("unauthenticated", {});
  const key = idempotencyKey(request);
  const { history } = request.server;
  const expect = expectationOf(request, history, target);
  // Fail an outdated If-Match early, except with an idempotency key: a retry must get the original result.
  if (expect !== undefined && key === undefined && history.isOutdated(expect))
    throw preconditionFailed(expect);
  const via = auditContextOf(request);
  return {
    by,
    ...reviewOf(request),
    ...(via === null ? {} : { via }),
    ...(key === undefined ? {} : { key }),
    ...(expect === undefined ? {} : { expect }),
    ...(request.attempt && { attempt: request.attempt }),
    signal: disconnectSignal(request),
  };
}

/**
 * The context of one of a request's several jobs. `part` gives it its own idempotency key. Accepted losses describe the
 * whole request, so they do not apply.
 */
export function partialWriteContext(request: FastifyRequest, part: string): WriteContext {
  const { acceptedLosses: _accepted, ...context } = writeContext(request);
  if (context.key === undefined) return context;
  return { ...context, key: contentEtag(Buffer.from(`${context.key} ${part}`)) };
}

function idempotencyKey({ headers }: FastifyRequest): string | undefined {
  const key = headers["idempotency-key"];
  if (key === undefined || (typeof key === "string" && IDEMPOTENCY_KEY.test(key))) return key;
  throw new AppError("bad_request", {
    field: "Idempotency-Key",
    rule: "must be 1 to 128 visible ASCII characters",
  });
}
