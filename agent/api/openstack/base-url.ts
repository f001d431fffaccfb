import type { FastifyRequest } from "fastify";

import type { AgentInfo } from "#agent/api/ports.ts";

/**
 * Returns this agent's origin as the client sees it, for links that clients follow. Without a Host header (HTTP/1.0),
 * returns the first advertised URL.
 */
export function baseUrl(
  { protocol, headers }: Pick<FastifyRequest, "protocol" | "headers">,
  { apiUrls }: Pick<AgentInfo, "apiUrls">,
): string {
  const { host = "" } = headers;
  if (host === "") return apiUrls[0] ?? "";
  // Trust `X-Forwarded-Proto` only to upgrade to HTTPS, so that it cannot point links at plain HTTP.
  const [outside = ""] = String(headers["x-forwarded-proto"] ?? "").split(",");
  return `${outside.trim().toLowerCase() === "https" ? "https" : protocol}://${host}`;
}
