import type { ReplicationLink, ReportOf } from "#shared/model/engine-status.ts";

export function linkTo(uuid: string): ReplicationLink {
  return { uuid, address: `${uuid}:3301`, state: "up", lagS: 0, error: null };
}

export const FULL_SYNC = { position: "new:0", replication: [{ ...linkTo("a"), state: "down", lagS: null }] };

/** By default, the report of a Redis 7.0 that replicates from `a`. */
export function redisReport(fields: Partial<ReportOf<"redis">> = {}): ReportOf<"redis"> {
  return {
    uuid: "replica",
    version: "7.0.15",
    product: "redis",
    configured: true,
    takesWrites: false,
    position: "h:9",
    history: ["h"],
    epoch: { term: 1, isExact: true },
    requestsPerSecond: 0,
    connections: 0,
    uptimeS: 600,
    replication: [linkTo("a")],
    ...fields,
  };
}
