import { Type, type Static } from "typebox";

import { object, orNull, Text } from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { DurabilityStatus, SetBackup } from "#shared/contract/tarantool-orchestrator.ts";
import type { DecryptedNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { queryNodeHealth, CONFIG_PROGRESS, HEALTH, ReplicationView } from "./database-node-health.ts";
import { toWireNode, type NodeViewer, type WireNode, LOGINS, NODE_FIELDS } from "./response-views.ts";
import { routersOf } from "#shared/registry/queries/sharding.ts";
import { replicaSetsByUuid, routersByUuid } from "#shared/registry/queries/staged-configuration.ts";

type NodeStatus = Static<typeof RouterView>;
type StorageStatus = Static<typeof StorageView>;

const NODE_STATUS = { uuid: Text, ...NODE_FIELDS, ...HEALTH };
export const StorageView = object(
  {
    ...NODE_STATUS,
    replicaset_uuid: Text,
    replicas: Type.Array(
      object(
        { ...NODE_STATUS, replication_info: orNull(ReplicationView) },
        { ...LOGINS, ...CONFIG_PROGRESS },
      ),
    ),
  },
  { ...LOGINS, ...CONFIG_PROGRESS, replicaset_name: Text, promise: DurabilityStatus, backup: SetBackup },
);
export const RouterView = object(NODE_STATUS, { ...LOGINS, ...CONFIG_PROGRESS });

/** Returns the status of all routers and replica sets. A set appears as its primary with nested replicas. */
export async function clusterStatus(
  queries: Queries,
  viewNode: NodeViewer,
): Promise<{ readonly routers: readonly NodeStatus[]; readonly storages: readonly StorageStatus[] }> {
  const { registry } = queries;
  const sets = replicaSetsByUuid(registry).map((set) => ({ ...set, master: primaryOf(set, registry) }));
  const routers = routersOf({ routers: routersByUuid(registry), replicaSets: sets });
  const uuids = [...routers, ...sets.flatMap(({ nodes }) => nodes.map(({ uuid }) => uuid))];
  const nodes = new Map(uuids.map((uuid) => [uuid, registry.nodes.get(uuid)]));
  const health = await queryNodeHealth(queries, uuids);

  const statusOf = (uuid: string): NodeStatus[] => {
    const node = nodes.get(uuid);
    return node === undefined ? [] : [{ ...withoutCfg(viewNode(node)), ...health.of(uuid) }];
  };
  return {
    routers: routers.flatMap(statusOf),
    storages: sets.flatMap((set) => {
      const others = set.nodes.filter(({ uuid }) => uuid !== set.master);
      const replicas = others.flatMap(({ uuid }) => statusOf(uuid));
      const [durability, backup] = [health.durability(set), health.backups(set)];
      return statusOf(set.master).map((primary) => ({
        ...primary,
        replicaset_uuid: set.uuid,
        ...(set.name === undefined ? {} : { replicaset_name: set.name }),
        ...(durability === null ? {} : { promise: durability }),
        ...(backup === null ? {} : { backup }),
        replicas: replicas.map((replica) => ({
          ...replica,
          replication_info: health.replication(replica.uuid, set.master),
        })),
      }));
    }),
  };
}

function primaryOf({ uuid, master, nodes }: ReplicaSet, { masters }: Pick<RegistryState, "masters">): string {
  const now = masters.get(uuid)?.node ?? null;
  return now !== null && nodes.some((node) => node.uuid === now) ? now : master;
}

function withoutCfg(node: DecryptedNode): Omit<WireNode, "cfg"> & { readonly uuid: string } {
  const { cfg: _cfg, ...rest } = toWireNode(node);
  return { ...rest, uuid: node.uuid };
}
