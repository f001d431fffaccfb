import type { Queries } from "#agent/api/ports.ts";
import { replicaSetsByUuid, routersByUuid } from "#shared/registry/queries/replica-sets.ts";
import type { OpenNode } from "#shared/registry/records/node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import {
  askNodes,
  type BackupsNow,
  type Condition,
  type PromiseNow,
  type ReplicationInfo,
} from "./conditions.ts";
import { toWireNode, type Sight, type WireNode } from "./translate.ts";

type NodeStatus = Omit<WireNode, "cfg"> & Condition & { readonly uuid: string };

interface StorageStatus extends NodeStatus {
  readonly replicaset_uuid: string;
  readonly replicaset_name?: string;
  readonly promise?: PromiseNow;
  readonly backup?: BackupsNow;
  readonly replicas: readonly (NodeStatus & { readonly replication_info: ReplicationInfo | null })[];
}

/** Returns the status of all routers and replica sets. A set appears as its primary with nested replicas. */
export async function clusterStatus(
  queries: Queries,
  sight: Sight,
): Promise<{ readonly routers: readonly NodeStatus[]; readonly storages: readonly StorageStatus[] }> {
  const { registry } = queries;
  const routers = routersByUuid(registry);
  const sets = replicaSetsByUuid(registry).map((set) => ({ ...set, master: masterOf(set, registry) }));
  const uuids = [...routers, ...sets.flatMap(({ nodes }) => nodes)].map(({ uuid }) => uuid);
  const nodes = new Map(uuids.map((uuid) => [uuid, registry.nodes.get(uuid)]));
  const conditions = await askNodes(queries, uuids);

  const statusOf = (uuid: string): NodeStatus[] => {
    const node = nodes.get(uuid);
    return node === undefined ? [] : [{ ...plain(sight(node)), ...conditions.of(uuid) }];
  };
  return {
    routers: routers.flatMap(({ uuid }) => statusOf(uuid)),
    storages: sets.flatMap((set) => {
      const others = set.nodes.filter(({ uuid }) => uuid !== set.master);
      const replicas = others.flatMap(({ uuid }) => statusOf(uuid));
      const [promise, backup] = [conditions.promise(set), conditions.backups(set)];
      return statusOf(set.master).map((master) => ({
        ...master,
        replicaset_uuid: set.uuid,
        ...(set.name === undefined ? {} : { replicaset_name: set.name }),
        ...(promise === null ? {} : { promise }),
        ...(backup === null ? {} : { backup }),
        replicas: replicas.map((replica) => ({
          ...replica,
          replication_info: conditions.replication(replica.uuid, set.master),
        })),
      }));
    }),
  };
}

/** Returns the current primary, or the configured one if there is none. */
function masterOf({ uuid, master, nodes }: ReplicaSet, { masters }: Pick<RegistryState, "masters">): string {
  const now = masters.get(uuid)?.node ?? null;
  return now !== null && nodes.some((node) => node.uuid === now) ? now : master;
}

function plain(node: OpenNode): Omit<WireNode, "cfg"> & { readonly uuid: string } {
  const { cfg: _cfg, ...rest } = toWireNode(node);
  return { ...rest, uuid: node.uuid };
}
