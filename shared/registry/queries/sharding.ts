import { traitsOf } from "#shared/model/engine-kinds.ts";
import type { ShardingRole } from "#shared/model/sharding.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { appliedConfiguration } from "./database-config.ts";
import { enginesByUuid } from "./database-nodes.ts";
import { isManaged } from "./managed-replica-sets.ts";
import { isImplicitShard } from "#shared/registry/level-6/readers.ts";

type State = Readonly<RegistryState>;

/** Whether a replica set's engine has vshard. Nodes that no host declares are assumed to have it. */
export function supportsSharding(
  { nodes }: { readonly nodes: readonly { readonly uuid: string }[] },
  engines: ReturnType<typeof enginesByUuid>,
): boolean {
  return nodes.every(({ uuid }) => traitsOf(engines.get(uuid))?.shards !== false);
}

/** A replica set's role while sharding is on. By default, one that was assembled by hand is a shard. */
export function shardingRoleOf(state: State, set: ReplicaSet, engines = enginesByUuid(state)): ShardingRole {
  if (!supportsSharding(set, engines)) return "none";
  return set.sharding ?? (!isManaged(set) || isImplicitShard(state, set.uuid) ? "shard" : "none");
}

/** Returns a configuration's shards: none while sharding is off. */
export function shardsOf(
  state: State,
  config: Configuration | null = appliedConfiguration(state),
): ReplicaSet[] {
  if (config === null || config.shardings.length === 0) return [];
  const engines = enginesByUuid(state);
  return config.replicaSets.filter((set) => shardingRoleOf(state, set, engines) === "shard");
}

/** Returns the uuids of a configuration's routers: single nodes, and the replicas of sets with that role. */
export function routersOf({
  routers,
  replicaSets,
}: Pick<Configuration, "routers" | "replicaSets">): string[] {
  const replicas = replicaSets.flatMap((set) => (set.sharding === "router" ? set.nodes : []));
  return [...new Set([...routers, ...replicas.filter(({ off }) => !off)].map(({ uuid }) => uuid))];
}

export function weightOf({ weight = 1 }: Pick<ReplicaSet, "weight">): number {
  return weight;
}
