import type { FastifyRequest } from "fastify";

import type { Queries } from "#agent/api/ports.ts";
import { digest } from "#shared/registry/digest.ts";

import { askNodes, type Condition } from "./conditions.ts";

/** Muster extensions to a registered node: its progress in applying the configuration. */
export interface Followed extends Pick<Condition, "copies" | "warning"> {
  /** The applied configuration version; null if there is none or the node is unreachable. */
  readonly applied_version: number | null;
  /** Why the latest configuration is not applied. */
  readonly error: string | null;
}

/** Returns whether any host declares a database. */
export function knowsDatabases({ members }: Queries["registry"]): boolean {
  for (const { engines = [] } of members.values()) if (engines.length > 0) return true;
  return false;
}

/** Queries the database nodes' progress. It is not registry state, so its digest is added to the ETag. */
export async function askFollowed(
  queries: Queries,
  uuids: readonly string[],
  request: FastifyRequest,
): Promise<ReadonlyMap<string, Followed>> {
  const conditions = await askNodes(queries, uuids);
  const followed = new Map<string, Followed>();
  for (const uuid of uuids) {
    const { status: _status, total_rps: _rps, applied_version, error = null, ...more } = conditions.of(uuid);
    if (applied_version !== undefined) followed.set(uuid, { applied_version, error, ...more });
  }
  if (followed.size > 0 && request.etag !== null)
    request.etag = `${request.etag.slice(0, -1)}.${digest([...followed])}"`;
  return followed;
}
