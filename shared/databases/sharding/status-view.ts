import { byText } from "#shared/lib/canonical-json.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import type { ShardingStatus } from "#shared/model/sharding-status.ts";
import { appliedConfiguration, indexOfVersion } from "#shared/registry/queries/database-config.ts";
import { routersOf, shardsOf, weightOf } from "#shared/registry/queries/sharding.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import {
  auditBuckets,
  bucketsHeld,
  divideBuckets,
  sizeOf,
  whyNoBootstrap,
  whyNotReady,
  type ObservedShard,
} from "./bucket-placement.ts";
import { actualPrimaryOf } from "./vshard-config.ts";

type State = Readonly<RegistryState>;

export function isSharded(state: State): boolean {
  return (appliedConfiguration(state)?.shardings.length ?? 0) > 0;
}

/** Returns the nodes whose status `shardingStatus` reads: the shards' primaries and the routers. */
export function reportingNodes(state: State): string[] {
  const applied = appliedConfiguration(state);
  if (applied === null || applied.shardings.length === 0) return [];
  const primaries = shardsOf(state).flatMap((set) => actualPrimaryOf(state, set) ?? []);
  return [...new Set([...primaries, ...routersOf(applied)])];
}

/** Returns the applied shards, each with the status of its primary. */
export function observedShards(
  state: State,
  statusOf: (node: string) => EngineStatus | undefined,
): (ObservedShard & Pick<EngineStatus, "error">)[] {
  return shardsOf(state).map((set) => {
    const { report = null, error = null } = statusOf(actualPrimaryOf(state, set) ?? "") ?? {};
    return { set, report, error };
  });
}

/** Whether a replica set was explicitly made a shard or a router. A shard by default need not run vshard. */
export function asksForVshard({ sharding = "none" }: ReplicaSet): boolean {
  return sharding !== "none";
}

export function runsVshard(report: EngineReport | null | undefined): boolean {
  return (report?.sharding?.storage ?? report?.sharding?.router) !== undefined;
}

/** Combines the applied sharding with vshard's own reports. Null while sharding is off. */
export function shardingStatus(
  state: State,
  statusOf: (node: string) => EngineStatus | undefined,
): ShardingStatus | null {
  const applied = appliedConfiguration(state);
  const bucketCount = applied?.shardings[0]?.bucketCount;
  if (applied === null || bucketCount === undefined) return null;
  const shards = observedShards(state, statusOf);
  const sets = shards.map(({ set }) => set);
  const targets = divideBuckets(sets, bucketCount).map(sizeOf);
  const isBootstrapped =
    state.cluster?.bucketBootstrap !== undefined || shards.some(({ report }) => bucketsHeld(report) > 0);
  const identify = (uuid: string) => {
    const { name = uuid, hostname = "" } = indexOfVersion(applied).nodes.get(uuid) ?? {};
    return { uuid, name, hostname };
  };
  return {
    bucket_count: bucketCount,
    uses_vshard:
      applied.shardings[0]?.application !== undefined ||
      state.cluster?.bucketBootstrap !== undefined ||
      applied.replicaSets.some(asksForVshard) ||
      reportingNodes(state).some((uuid) => runsVshard(statusOf(uuid)?.report)),
    rebalances: (applied.shardings[0]?.rebalancer?.rebalancer_mode ?? "auto") === "auto",
    bootstrapped: isBootstrapped,
    bootstrap_obstacle: isBootstrapped ? null : whyNoBootstrap(shards),
    ...(isBootstrapped ? auditBuckets(shards, bucketCount) : { doubled: null, missing: null }),
    shards: shards
      .map((shard, i) => {
        const { set, report, error } = shard;
        const { buckets } = report?.sharding ?? {};
        return {
          uuid: set.uuid,
          name: set.name ?? set.uuid,
          weight: weightOf(set),
          target: targets[i] ?? 0,
          buckets: buckets?.counts ?? null,
          quiet_s: buckets?.quietS ?? null,
          problem: error ?? whyNotReady(shard, shards),
        };
      })
      .toSorted((a, b) => byText(a.name, b.name)),
    routers: routersOf(applied).map((uuid) => {
      const { report = null, error = null } = statusOf(uuid) ?? {};
      const buckets = report?.sharding?.router ?? null;
      const absence = report === null ? "it does not respond" : "it does not run vshard";
      return { ...identify(uuid), buckets, problem: error ?? (buckets === null ? absence : null) };
    }),
    alerts: reportingNodes(state).flatMap((uuid) =>
      (statusOf(uuid)?.report?.sharding?.alerts ?? []).map(({ code, text }) => ({
        ...identify(uuid),
        code,
        text,
      })),
    ),
  };
}
