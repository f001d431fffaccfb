import type { FastifyRequest } from "fastify";

import { pathOf } from "./request-log.ts";
import { VIA_CHARS_MAX, type Via } from "#shared/registry/records/audit.ts";

/** Routes whose paths may hold a secret (a receiver id or a token). The audit log records the route pattern. */
const WITH_SECRETS = /receivers|webhooks|tokens/;

/**
 * Returns the request details to audit. Null for reads, even Ganeti's that create a job, and for viewers, who could
 * flush the audit log by creating and revoking their own tokens.
 */
export function auditContextOf(request: FastifyRequest): Via | null {
  const { method, principal } = request;
  return method === "GET" || method === "HEAD" || principal?.role === "viewer"
    ? null
    : describeRequest(request);
}

export function describeRequest({ method, originalUrl, routeOptions, principal }: FastifyRequest): Via {
  const { url = "", config } = routeOptions;
  const path = WITH_SECRETS.test(url) ? url : pathOf(originalUrl);
  return {
    api: config.dialect ?? "native",
    request: `${method} ${path}`.slice(0, VIA_CHARS_MAX),
    ...(principal?.token !== undefined && { token: principal.token }),
  };
}
