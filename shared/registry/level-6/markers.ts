import type { ClusterInfo } from "#shared/registry/records/cluster.ts";
import type { DesiredState } from "#shared/registry/records/desired-state.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";

// The records of level 6, with the fields that mark an object as older than one of its defaults.

export type ClusterAtLevel6 = ClusterInfo & {
  /** The `safe` Redis databases from 0.3.0, which accept writes at their replicas' own ports. */
  readonly directWriteSets?: readonly string[];
  /** The managed replica sets that are shards without having asked. */
  readonly implicitShards?: readonly string[];
  /** When the cluster reached level 6, if it had workloads then. */
  readonly openPortsUntil?: number;
  /** Set unless the cluster was new and empty when it reached level 6. It then keeps old image versions by default. */
  readonly predatesImageRetention?: true;
};

export type InstanceAtLevel6 = Instance & { readonly hasNewDisks?: true };

export type ReplicaSetAtLevel6 = ReplicaSet & {
  /** Set if one replica was requested in a cluster of at least three hosts. */
  readonly isSingleByChoice?: true;
};

export type GroupAtLevel6 = ScalingGroup & {
  /** Set for a cluster from the Senlin API whose profile the native API has replaced. */
  readonly isScripted?: true;
};

export type DesiredStateAtLevel6 = DesiredState & {
  /** Set for a group from 0.4.0: the fields that keep the values of that release, because no spec has named them. */
  readonly inherited?: readonly ("exclusive" | "restart" | "auto_replace")[];
  readonly hasNewDisks?: true;
  readonly stopsWithinDrain?: true;
};
