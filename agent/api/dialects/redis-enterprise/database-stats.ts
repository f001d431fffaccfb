import { Type, type Static } from "typebox";

import { described, type OperationDetails, Text } from "#agent/api/openapi/operation.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { epochMs, isoSeconds, type EpochMs } from "#shared/lib/time.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";

import { requireBdb, listBdbs, type Bdb } from "./database-lookup-and-view.ts";
import { BdbPath } from "./databases.ts";
import { unavailable, NotAcceptable } from "./errors.ts";
import { READ, defineRoutes } from "./route-access.ts";

/** Database metrics. Rates are per second, averaged since the interval's start (`stime`), unless noted. */
const METRICS = {
  conns: Type.Number(),
  no_of_keys: Type.Number(),
  /** Memory used by the database, in bytes. */
  used_memory: Type.Number(),
  /** Current operations per second, not an average. */
  instantaneous_ops_per_sec: Type.Number(),
  total_req: Type.Number(),
  read_hits: Type.Number(),
  read_misses: Type.Number(),
  /** Redis does not count write hits or misses. */
  write_hits: Type.Literal(0),
  write_misses: Type.Literal(0),
  evicted_objects: Type.Number(),
  expired_objects: Type.Number(),
  ingress_bytes: Type.Number(),
  egress_bytes: Type.Number(),
};
/** Statistics of the primary since its process started. */
export const BdbStats = Type.Object({ stime: Type.String(), etime: Type.String(), ...METRICS });
type BdbStats = Static<typeof BdbStats>;

const PartialStats = Type.Partial(BdbStats);
const Intervals = Type.Object({ uid: Type.Integer(), intervals: Type.Array(PartialStats) });
const ByUid = Type.Record(Type.String(), PartialStats);
const MetricsQuery = Type.Object({ metrics: Type.Optional(Type.String({ maxLength: 4096 })) });

const METRICS_QUERY: OperationDetails = {
  query: { metrics: described(Text, "Comma-separated metrics to return.") },
};

/** Database statistics routes. No history is stored: there is one interval, which ends now. */
export const bdbStatsRoutes = defineRoutes("Databases", (route, { queries, clock }) => {
  /** Returns statistics by uid, omitting unresponsive databases. */
  const statsOf = async (
    bdbs: readonly Bdb[],
    metrics = "",
  ): Promise<ReadonlyMap<number, Static<typeof PartialStats>>> => {
    const { registry, engines } = queries;
    const locations = nodeLocationsOf(registry);
    const primaries = bdbs.flatMap(({ database, settings }) => {
      const node = database?.lastPrimary ?? null;
      const peer = locations.get(node ?? "")?.peer;
      return peer === undefined ? [] : [{ uid: settings.uid, node, peer }];
    });
    const responses = (await engines?.of(primaries.map(({ peer }) => peer))) ?? new Map<string, never>();
    const now = clock.now();
    const names = metrics.split(",").map((name) => name.trim());
    const found = primaries.flatMap(({ uid, node, peer }) => {
      const report = responses.get(peer)?.find(({ uuid }) => uuid === node)?.report ?? null;
      if (report?.counts === undefined) return [];
      const stats = toStats({ ...report, counts: report.counts }, now);
      const selected = Object.entries(stats).filter(
        ([name]) => metrics === "" || names.includes(name) || name === "stime" || name === "etime",
      );
      return [[uid, Object.fromEntries(selected) as Static<typeof PartialStats>] as const];
    });
    return new Map(found);
  };
  const oneOf = async (uid: string, metrics?: string) => {
    const bdb = requireBdb(queries, uid);
    const what = `the database ${bdb.settings.name}`;
    if (bdb.database === null)
      throw new NotAcceptable("bdb_not_active", { field: "uid", rule: `${what} is not active` });
    const stats = (await statsOf([bdb], metrics)).get(bdb.settings.uid);
    if (stats === undefined) throw unavailable("bdb_unavailable", what, "is not responding");
    return { uid: bdb.settings.uid, stats };
  };

  route("GET /v1/bdbs/stats", READ, { querystring: MetricsQuery, response: { 200: Type.Array(Intervals) } })
    .describe("listStats", "Get statistics of all databases", METRICS_QUERY)
    .handle(async ({ query }) => {
      const stats = await statsOf(listBdbs(queries), query.metrics);
      return [...stats].map(([uid, interval]) => ({ uid, intervals: [interval] }));
    });
  route("GET /v1/bdbs/stats/last", READ, { querystring: MetricsQuery, response: { 200: ByUid } })
    .describe("listLastStats", "Get the latest statistics of all databases, by uid", METRICS_QUERY)
    .handle(async ({ query }) => Object.fromEntries(await statsOf(listBdbs(queries), query.metrics)));

  const one = { params: BdbPath, querystring: MetricsQuery, response: { 200: Intervals } };
  route("GET /v1/bdbs/stats/:uid", READ, one)
    .describe("getStats", "Get statistics of a database", METRICS_QUERY)
    .handle(async ({ params, query }) => {
      const { uid, stats } = await oneOf(params.uid, query.metrics);
      return { uid, intervals: [stats] };
    });
  const oneLast = { params: BdbPath, querystring: MetricsQuery, response: { 200: ByUid } };
  route("GET /v1/bdbs/stats/last/:uid", READ, oneLast)
    .describe("getLastStats", "Get the latest statistics of a database", METRICS_QUERY)
    .handle(async ({ params, query }) => {
      const { uid, stats } = await oneOf(params.uid, query.metrics);
      return { [uid]: stats };
    });
});

type Report = EngineReport & { readonly counts: NonNullable<EngineReport["counts"]> };

function toStats(report: Report, now: EpochMs): BdbStats {
  const { counts, uptimeS } = report;
  const mean = (count: number): number => count / Math.max(1, uptimeS);
  return {
    stime: isoSeconds(epochMs(now - uptimeS * 1000)),
    etime: isoSeconds(now),
    conns: report.connections,
    no_of_keys: counts.keys,
    used_memory: counts.memory,
    instantaneous_ops_per_sec: report.requestsPerSecond,
    total_req: mean(counts.requests),
    read_hits: mean(counts.hits),
    read_misses: mean(counts.misses),
    write_hits: 0,
    write_misses: 0,
    evicted_objects: mean(counts.evicted),
    expired_objects: mean(counts.expired),
    ingress_bytes: mean(counts.received),
    egress_bytes: mean(counts.sent),
  };
}
