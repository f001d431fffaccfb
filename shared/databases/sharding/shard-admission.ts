import type { BucketRange } from "#shared/model/sharding.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { InitialBuckets } from "#shared/registry/records/sharding.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import {
  bucketsHeld,
  divideBuckets,
  overlapOf,
  sizeOf,
  whyNoBootstrap,
  whyNotReady,
  type ObservedShard,
} from "./bucket-placement.ts";

// How a shard gets its first buckets, as decided on its primary's host: from the bootstrap, or from the rebalancer.

type State = Readonly<RegistryState>;

export interface Admission {
  /** Whether the rebalancer may send buckets to the shard while that has none. */
  readonly isReady: boolean;
  /** The buckets that the shard must create now. */
  readonly creates?: BucketRange;
  readonly command?: Command;
}

export function pendingBucketsOf({ cluster }: State, replicaset: string): InitialBuckets | undefined {
  return cluster?.bucketBootstrap?.pending.find((one) => one.replicaset === replicaset);
}

/** Whether `admit` needs the reports of all shards. A weight of 0 is no exception, because it can rise at any time. */
export function awaitsBuckets(state: State, { set, report }: ObservedShard): boolean {
  return pendingBucketsOf(state, set.uuid) !== undefined || bucketsHeld(report) === 0;
}

export function admit(state: State, own: ObservedShard, all: readonly ObservedShard[]): Admission {
  const { version = 0, buckets = 0 } = appliedConfiguration(state) ?? {};
  const mayRecord = state.cluster?.bucketBootstrap === undefined;
  if (!awaitsBuckets(state, own)) {
    const command: Command = { type: "sharding.bootstrap", version, ranges: [] };
    return { isReady: true, ...(mayRecord && { command }) };
  }
  if (all.some(({ report }) => report?.takesWrites !== true) || whyNotReady(own, all) !== null)
    return { isReady: false };
  const pending = pendingBucketsOf(state, own.set.uuid);
  if (pending !== undefined) {
    // The application's own bootstrap, or a registry recovered from an old backup, must not double buckets.
    const others = all
      .filter(({ set }) => set.uuid !== own.set.uuid)
      .map(({ report }) => report?.sharding?.buckets);
    if (others.includes(undefined)) return { isReady: false };
    const isTaken = overlapOf([pending, ...others.flatMap((one) => one?.ranges ?? pending)]) > 0;
    return isTaken
      ? { isReady: false, command: { type: "sharding.bootstrapped", replicaset: own.set.uuid } }
      : { isReady: false, creates: pending };
  }
  if (!mayRecord || whyNoBootstrap(all) !== null) return { isReady: true };
  const sets = all.map(({ set }) => set);
  const ranges = divideBuckets(sets, buckets).filter((range) => sizeOf(range) > 0);
  return { isReady: false, command: { type: "sharding.bootstrap", version, ranges } };
}
