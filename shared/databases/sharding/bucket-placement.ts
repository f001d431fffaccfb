import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { BucketRange, ShardingReport } from "#shared/model/sharding.ts";
import { weightOf } from "#shared/registry/queries/sharding.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { InitialBuckets } from "#shared/registry/records/sharding.ts";

// Where buckets are, and when a shard may get some. vshard's rebalancer moves them.

/** A shard with the report of its primary, which is null if that does not respond. */
export interface ObservedShard {
  readonly set: ReplicaSet;
  readonly report: EngineReport | null;
}

type Buckets = NonNullable<ShardingReport["buckets"]>;

/** Shards report at different moments, so a bucket that moved more recently may be counted twice, or not at all. */
const SETTLED_S = 5;

/** Counts the buckets whose data a database may be the only one to have. */
export function bucketsHeld(report: EngineReport | null | undefined): number {
  const { active = 0, sending = 0, receiving = 0 } = report?.sharding?.buckets?.counts ?? {};
  return active + sending + receiving;
}

/** Divides the buckets by weight. The range of a shard that gets none is empty: it ends before it starts. */
export function divideBuckets(shards: readonly ReplicaSet[], bucketCount: number): InitialBuckets[] {
  const total = sum(shards.map(weightOf));
  let [weight, last] = [0, 0];
  return shards.map((set) => {
    const first = last + 1;
    weight += weightOf(set);
    last = Math.round((weight / total) * bucketCount);
    return { replicaset: set.uuid, first, last };
  });
}

export function sizeOf({ first, last }: BucketRange): number {
  return last - first + 1;
}

/** Counts how many times the ranges repeat a bucket. */
export function overlapOf(ranges: readonly BucketRange[]): number {
  let [overlap, end] = [0, 0];
  for (const { first, last } of ranges.toSorted((a, b) => a.first - b.first)) {
    overlap += Math.max(0, Math.min(last, end) - first + 1);
    end = Math.max(end, last);
  }
  return overlap;
}

/** Counts the surplus copies of active buckets. Without complete ranges, this is a lower bound. */
export function doubledAmong(all: readonly Buckets[], bucketCount: number): number {
  const surplus = sum(all.map(({ counts }) => counts.active)) - bucketCount;
  return Math.max(surplus, overlapOf(all.flatMap(({ ranges = [] }) => ranges)));
}

/** Counts the buckets that are on several shards, and on none. Null where the reports prove nothing. */
export function auditBuckets(
  shards: readonly ObservedShard[],
  bucketCount: number,
): { readonly doubled: number | null; readonly missing: number | null } {
  const all = shards.flatMap(({ report }) => report?.sharding?.buckets ?? []);
  if (all.length === 0 || all.some(({ quietS }) => quietS < SETTLED_S))
    return { doubled: null, missing: null };
  const doubled = doubledAmong(all, bucketCount);
  const held = sum(shards.map(({ report }) => bucketsHeld(report))) - doubled;
  return { doubled, missing: all.length < shards.length ? null : Math.max(0, bucketCount - held) };
}

/** Returns why an empty shard must not get buckets yet, or null. */
export function whyNotReady(shard: ObservedShard, all: readonly ObservedShard[]): string | null {
  const { storage } = shard.report?.sharding ?? {};
  if (shard.report?.takesWrites !== true) return "it has no writable primary";
  if (storage === undefined) return "it does not run vshard";
  if (storage.schema === "pending") return "the application's muster_schema() has not completed there";
  const needed = all.flatMap(
    ({ report }) => (bucketsHeld(report) > 0 && report?.sharding?.storage?.spaces) || [],
  );
  const missing = [...new Set(needed).difference(new Set(storage.spaces))];
  return missing.length > 0 ? `it lacks the sharded spaces ${formatNameList(missing)}` : null;
}

/** Returns why muster must not create the buckets now, or null. An application without a schema hook creates them. */
export function whyNoBootstrap(shards: readonly ObservedShard[]): string | null {
  for (const shard of shards) {
    const { storage } = shard.report?.sharding ?? {};
    const obstacle =
      whyNotReady(shard, []) ??
      (storage?.schema === undefined ? "the application defines no muster_schema()" : null) ??
      (storage?.hasData === true || bucketsHeld(shard.report) > 0 ? "it already has sharded data" : null) ??
      (shard.report?.sharding?.buckets === undefined ? "it has not counted its buckets yet" : null);
    if (obstacle !== null) return `shard ${shard.set.name ?? shard.set.uuid}: ${obstacle}`;
  }
  return shards.length === 0 ? "there is no shard" : null;
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, number) => total + number, 0);
}
