import type { FastifyRequest } from "fastify";

import { pathOf } from "#agent/api/request-log.ts";
import { VIA_CHARS_MAX, type Via } from "#shared/registry/records/audit.ts";

/** Routes whose paths may hold a secret: the id of a receiver, or a token in place of its id. Their patterns are noted instead. */
const WITH_SECRETS = /receivers|webhooks|tokens/;

/**
 * What the audit keeps of a request. Null for a read, though some of Ganeti's make a job; and for viewers, who could otherwise push all out of
 * it by making and revoking their own tokens.
 */
export function viaOf(request: FastifyRequest): Via | null {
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
