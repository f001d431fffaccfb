import type { Configuration } from "#shared/registry/records/database-config.ts";
import type { DecryptedNode } from "#shared/registry/records/database-node.ts";
import type { Weights } from "#shared/registry/records/zone.ts";

interface Replica {
  /** The URI with which vshard connects to the replica: `login:password@HOST:PORT`. */
  readonly uri: string;
  readonly name: string;
  readonly master?: true;
  /** Zone ID as a string, like the keys of `weights`; vshard ignores the weights if the types differ. */
  readonly zone?: string;
}

/** A configuration for `vshard.storage.cfg` and `vshard.router.cfg`. */
interface ShardingConfig {
  readonly bucket_count: number;
  readonly weights?: Weights;
  /** The vshard router's own zone. */
  readonly zone?: string;
  readonly sharding: Readonly<
    Record<string, { readonly weight: 1; readonly replicas: Readonly<Record<string, Replica>> }>
  >;
}

/**
 * Builds the vshard configuration; empty until sharding is enabled. Storages reject zones and weights, and routers need
 * their own zone. A null role gets everything but an own zone. Disabled nodes are omitted.
 */
export function shardingConfig(
  config: Omit<Configuration, "nodes"> & { readonly nodes: readonly DecryptedNode[] },
  { role, uuid }: { readonly role: "storage" | "router" | null; readonly uuid: string | null },
): ShardingConfig | object {
  const { zones, weights, nodes, replicaSets, shardings } = config;
  const [sharding] = shardings;
  if (sharding === undefined) return {};
  const byUuid = new Map(nodes.map((node) => [node.uuid, node]));
  const isStorage = role === "storage";
  const replicaOf = (id: string, primary: string): [string, Replica][] => {
    const node = byUuid.get(id);
    if (node === undefined) return [];
    const { user, uri, name, zoneId } = node;
    const replica: Replica = {
      uri: user === undefined || user === "" ? uri : `${user}@${uri}`,
      name,
      ...(id === primary ? { master: true } : {}),
      ...(isStorage ? {} : { zone: String(zoneId) }),
    };
    return [[id, replica]];
  };
  const sets = replicaSets.map((set) => {
    const serving = set.nodes.filter(({ off }) => !off);
    const replicas = Object.fromEntries(serving.flatMap((one) => replicaOf(one.uuid, set.master)));
    return [set.uuid, { weight: 1, replicas }] as const;
  });
  const own = uuid === null ? undefined : byUuid.get(uuid)?.zoneId;
  return {
    bucket_count: sharding.bucketCount,
    ...(isStorage || zones.length === 0 ? {} : { weights }),
    ...(role === "router" && own !== undefined ? { zone: String(own) } : {}),
    sharding: Object.fromEntries(sets),
  };
}
