import { portOf } from "#shared/databases/plans/provision-replica-set.ts";
import { PORT_USERS_LEVEL } from "#shared/databases/proxy-user-variants.ts";
import { confirmsAtPort, majorityOf } from "#shared/databases/ha/write-quorum.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { loginOf } from "#shared/databases/ha/desired-replication-role.ts";
import { nodeLocationsOf } from "#shared/databases/ha/replica-set-members.ts";
import { EngineKind } from "#shared/model/engine-kinds.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { fnv1a52 } from "#shared/registry/fnv-hash.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import {
  advertisedSets,
  type AdvertisedNode,
  type AdvertisedSet,
} from "#shared/databases/discovery/advertised-sets.ts";

import type { Route, Server } from "./control-messages.ts";

interface RoutingContext {
  readonly self: MemberId;
  readonly isAlive: (peer: MemberId) => boolean;
  /** Returns a node's `login:password`, or undefined if it requires no login. */
  readonly userOf: (node: RegisteredNode) => string | undefined;
}

/** Returns all applied replica sets' proxy routes. Skips databases' own ports, as a host would proxy to itself. */
export function routesOf(state: Readonly<RegistryState>, context: RoutingContext): readonly Route[] {
  const applied = appliedConfiguration(state);
  if (applied === null) return [];
  const { replicaSets, nodes } = applied;
  const isProxied = ({ port, readPort }: ReplicaSet): boolean => port !== undefined || readPort !== undefined;
  const sets = new Map(replicaSets.filter(isProxied).map((set) => [set.uuid, set]));
  if (sets.size === 0) return [];
  const locations = nodeLocationsOf(state);
  const hasPortUsers = state.level >= PORT_USERS_LEVEL;
  const loginAt = ({ uuid }: AdvertisedNode): Server["login"] => {
    const node = nodes.find((one) => one.uuid === uuid);
    return node === undefined ? null : loginOf(context.userOf(node));
  };
  const routes = advertisedSets(state, context.isAlive, EngineKind.enum).flatMap((advertised): Route[] => {
    const { uuid: replicaset, master, takesWrites, epoch: term } = advertised;
    const set = sets.get(replicaset);
    if (set === undefined) return [];
    const { port, readPort } = set;
    const isRedis = locations.get(master.uuid)?.engine === "redis";
    const primary = takesWrites ? targetOf(master) : null;
    const writes = (): Pick<Route, "safe" | "peers"> => {
      if (!isRedis || !confirmsAtPort(applied, set)) return { safe: null };
      const replicas = majorityOf(set.nodes.filter(({ off }) => !off).length) - 1;
      const peers = advertised.replicas.map((node) => ({ ...targetOf(node), login: loginAt(node) }));
      return { safe: { replicas, login: loginAt(master) }, ...(hasPortUsers && { peers }) };
    };
    const reads = (): Pick<Route, "target" | "readOnly"> => {
      const reader = readReplicaOf(advertised, {
        record: state.masters.get(replicaset),
        isHere: ({ uuid }) => locations.get(uuid)?.peer === context.self,
        self: context.self,
      });
      if (reader !== undefined) return { target: targetOf(reader) };
      if (!hasPortUsers) return { target: primary };
      return { target: primary, readOnly: { protocol: isRedis ? "resp" : "iproto", login: loginAt(master) } };
    };
    return [
      ...(port === undefined ? [] : [{ replicaset, port, term, target: primary, ...writes() }]),
      ...(readPort === undefined ? [] : [{ replicaset, port: readPort, term: 0, safe: null, ...reads() }]),
    ];
  });
  const own = new Set(nodes.map(portOf));
  return routes.filter(({ port }) => !own.has(port));
}

/**
 * Picks this host's read replica: the local one, else an in-sync one by hash to spread load. Never picks one that is
 * being promoted.
 */
function readReplicaOf(
  { replicas }: AdvertisedSet,
  {
    record,
    isHere,
    self,
  }: {
    readonly record: Primary | undefined;
    readonly isHere: (node: AdvertisedNode) => boolean;
    readonly self: MemberId;
  },
): AdvertisedNode | undefined {
  const following = replicas.filter(
    ({ uuid, isUp }) => isUp && uuid !== record?.node && record?.synced?.includes(uuid) !== false,
  );
  const rankOf = (node: AdvertisedNode): number => (isHere(node) ? -1 : fnv1a52(`${self} ${node.uuid}`));
  return following.toSorted((a, b) => rankOf(a) - rankOf(b))[0];
}

function targetOf({ host, port }: AdvertisedNode): NonNullable<Route["target"]> {
  return { host, port: Number(port) };
}
