import type { EngineReport } from "#shared/model/engine-status.ts";
import type { ShardingReport } from "#shared/model/sharding.ts";

type Differences = Partial<
  NonNullable<ShardingReport["storage"]> & {
    quietS: number;
    pinned: number;
    sending: number;
    garbage: number;
  }
>;

/** The report of a healthy primary that holds the buckets `first` to `last`; by default, none. */
export function shardReport(
  first = 1,
  last = 0,
  { quietS = 60, pinned = 0, sending = 0, garbage = 0, ...storage }: Differences = {},
): EngineReport {
  const counts = { active: last - first + 1, pinned, sending, receiving: 0, garbage };
  return {
    uuid: null,
    version: "2.6.0",
    configured: true,
    takesWrites: true,
    position: "{}",
    requestsPerSecond: 0,
    connections: 0,
    uptimeS: 60,
    replication: [],
    sharding: {
      buckets: { counts, ranges: last < first ? [] : [{ first, last }], quietS },
      storage: { spaces: ["items"], hasData: false, schema: "done", ...storage },
      alerts: [],
    },
  };
}
