import type { FastifyInstance, FastifyRequest } from "fastify";

import { ResponseCache } from "#agent/api/http/response-cache.ts";
import { versionText } from "#agent/api/openstack/microversions.ts";
import type { Queries } from "#agent/api/ports.ts";
import type { Topic } from "#shared/registry/tables.ts";

import { versionOf } from "./microversions.ts";

const BYTES_MAX = 8 * 1024 * 1024;

/** Creates a cache for list responses that depend only on these registry topics. */
export function createListCache(
  { history, routeState }: FastifyInstance,
  queries: Pick<Queries, "registry">,
  topics: readonly Topic[],
): ResponseCache {
  const version = (): string => {
    const { topicVersions } = queries.registry;
    // Topic versions are only comparable within one registry history, so include its id.
    return [history.stamp(0), ...topics.map((topic) => topicVersions[topic])].join(" ");
  };
  const serialize = (value: unknown): Buffer => Buffer.from(JSON.stringify(value));
  return routeState(() => new ResponseCache({ version }, { serialize, bytesMax: BYTES_MAX }));
}

export function listCacheKey(request: FastifyRequest): string {
  return `${versionText(versionOf(request))} ${request.url}`;
}
