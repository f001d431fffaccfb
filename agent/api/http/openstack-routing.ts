import type { IncomingMessage } from "node:http";

/**
 * Paths that several APIs share, such as `/` and `/v1/nodes` (Redis Enterprise and Senlin). If the comma-separated
 * `OpenStack-API-Version` header names a service (`clustering 1.5`), a shared path gets that service's prefix. Routing,
 * error formats and metrics all use the rewritten path.
 */
interface SharedPaths {
  readonly named: RegExp;
  readonly shared: RegExp;
  readonly prefix: string;
}

const VOLUME: SharedPaths = {
  named: /(?:^|,)\s*(?:volume(?:v3)?|block-stor(?:ag)?e)(?:[\s,]|$)/i,
  // Cinder clients request `/clusters` if their configured endpoint lacks the API version.
  shared: /^\/(?:clusters(?:[/?]|$)|\?|$)/,
  prefix: "/volume",
};
const CLUSTERING: SharedPaths = {
  named: /(?:^|,)\s*clustering(?:[\s,]|$)/i,
  shared: /^\/(?:v1(?:[/?]|$)|\?|$)/,
  prefix: "/clustering",
};

/**
 * Senlin clients omit the version header during discovery, and some always do. Their keystoneauth User-Agent identifies
 * them; clients of the other APIs do not use it.
 */
const KEYSTONEAUTH = /\bkeystoneauth/i;

/**
 * Senlin-only paths under `/v1`, which its reference calls without a header. Senlin action ids are UUIDs; numeric ones
 * belong to the Redis Enterprise API.
 */
const CLUSTERING_ONLY =
  /^\/v1\/(?:actions(?!\/(?:\d{1,16}|bdb\/[^/?]*)(?:[/?]|$))|build-info|clusters|events|policies|policy-types|profile-types|profiles|receivers|services)(?:[/?]|$)/;

/** Prefixes the URL if its headers or path identify an OpenStack service. */
export function routedUrl({ url = "/", headers }: Pick<IncomingMessage, "url" | "headers">): string {
  const versions = headers["openstack-api-version"];
  if (versions === undefined) {
    const isSenlinClient = CLUSTERING.shared.test(url) && KEYSTONEAUTH.test(headers["user-agent"] ?? "");
    return isSenlinClient || CLUSTERING_ONLY.test(url) ? `${CLUSTERING.prefix}${url}` : url;
  }
  const service = [VOLUME, CLUSTERING].find(
    ({ named, shared }) => shared.test(url) && named.test(String(versions)),
  );
  return service === undefined ? url : `${service.prefix}${url}`;
}
