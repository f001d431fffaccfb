import type { FastifyRequest } from "fastify";

import type { Queries } from "#agent/api/ports.ts";
import { digest } from "#shared/registry/fnv-hash.ts";

import { queryNodeHealth, type NodeHealth } from "./database-node-health.ts";

/** Muster extensions to a registered node: its progress in applying the configuration. */
export interface ConfigProgress extends Pick<NodeHealth, "copies" | "warning"> {
  /** The applied configuration version; null if there is none or the node is unreachable. */
  readonly applied_version: number | null;
  /** Why the latest configuration is not applied. */
  readonly error: string | null;
}

export function hasDeclaredDatabases({ members }: Queries["registry"]): boolean {
  for (const { engines = [] } of members.values()) if (engines.length > 0) return true;
  return false;
}

/** Queries the nodes' configuration rollout. It is not registry state, so its digest is added to the ETag. */
export async function queryConfigProgress(
  queries: Queries,
  uuids: readonly string[],
  request: FastifyRequest,
): Promise<ReadonlyMap<string, ConfigProgress>> {
  const health = await queryNodeHealth(queries, uuids);
  const progress = new Map<string, ConfigProgress>();
  for (const uuid of uuids) {
    const { status: _status, total_rps: _rps, applied_version, error = null, ...more } = health.of(uuid);
    if (applied_version !== undefined) progress.set(uuid, { applied_version, error, ...more });
  }
  if (progress.size > 0 && request.etag !== null)
    request.etag = `${request.etag.slice(0, -1)}.${digest([...progress])}"`;
  return progress;
}
