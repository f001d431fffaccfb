import { portOfNode } from "#shared/registry/queries/database-claims.ts";
import { confirmsAtPort, readyMajorityOf } from "#shared/databases/ha/write-quorum.ts";
import { watchedNodeOf } from "#shared/databases/ha/failsafe-delegation.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { furtherLoginsOf, loginOf } from "#shared/databases/logins.ts";
import { replicaTrustOf } from "#shared/databases/tls.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { EngineKind, ENGINES } from "#shared/model/engine-kinds.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { fnv1a52 } from "#shared/registry/fnv-hash.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import type { DecryptedNode, RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import {
  advertisedSets,
  type AdvertisedNode,
  type AdvertisedSet,
} from "#shared/databases/discovery/advertised-sets.ts";

import type { Endpoint, Route, Server } from "./control-messages.ts";

interface RoutingContext {
  readonly self: MemberId;
  readonly isAlive: (peer: MemberId) => boolean;
  /** Decrypts a node's logins. Returns null if this host cannot. */
  readonly openLogins: (node: RegisteredNode) => DecryptedNode | null;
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
  const decrypted = ({ uuid }: AdvertisedNode): DecryptedNode | null => {
    const node = nodes.find((one) => one.uuid === uuid);
    return node === undefined ? null : context.openLogins(node);
  };
  const loginAt = (node: AdvertisedNode): Server["login"] => loginOf(decrypted(node)?.user);
  const routesTo = (advertised: AdvertisedSet): Route[] => {
    const { uuid: replicaset, master, takesWrites, epoch: term } = advertised;
    const set = sets.get(replicaset);
    const [engine] = set?.nodes.flatMap(({ uuid }) => locations.get(uuid)?.engine ?? []) ?? [];
    if (set === undefined || engine === undefined) return [];
    const { port, readPort } = set;
    const { protocol, hasQuorum, hasFurtherLogins, relayedTls } = ENGINES[engine];
    const trust = relayedTls === null ? replicaTrustOf(state, set) : null;
    const targetOf = (node: AdvertisedNode): Endpoint => ({
      host: node.host,
      port: Number(node.port),
      ...(trust !== null && { tls: trust }),
    });
    const variants = (): Pick<Route, "users"> => {
      const node = hasFurtherLogins ? decrypted(master) : null;
      const { logins = [] } = node === null ? {} : furtherLoginsOf(set, node);
      return logins.length === 0 ? {} : { users: logins.map(({ name }) => name) };
    };
    const primary = takesWrites ? targetOf(master) : null;
    const writes = (): Partial<Route> & Pick<Route, "safe"> => {
      // Until its cut-over, a database can be read at its port. Redis refuses writes as a replica.
      if (set.source !== undefined) return { safe: null, target: reads().target ?? targetOf(master) };
      if (hasQuorum || !confirmsAtPort(applied, set)) return { safe: null };
      const replicas = readyMajorityOf(set, state.masters.get(replicaset)) - 1;
      const peers = advertised.replicas.map((node) => ({ ...targetOf(node), login: loginAt(node) }));
      return { safe: { replicas, login: loginAt(master) }, peers, ...variants() };
    };
    const reads = (): Pick<Route, "target" | "readOnly" | "users"> => {
      const reader = readReplicaOf(advertised, {
        record: state.masters.get(replicaset),
        isHere: ({ uuid }) => locations.get(uuid)?.peer === context.self,
        self: context.self,
      });
      if (reader !== undefined) return { target: targetOf(reader) };
      if (protocol === null) return { target: null };
      const readOnly = { protocol, login: loginAt(master) };
      return { target: primary, readOnly, ...variants() };
    };
    const common = { replicaset, ...(trust !== null && set.tls !== undefined && { tls: set.tls }) };
    return [
      ...(port === undefined ? [] : [{ ...common, port, term, target: primary, ...writes() }]),
      ...(readPort === undefined ? [] : [{ ...common, port: readPort, term: 0, safe: null, ...reads() }]),
    ];
  };
  const routes = advertisedSets(state, context.isAlive, EngineKind.enum).flatMap((advertised) => {
    const current = routesTo(advertised);
    const isFollowing = sets.get(advertised.uuid)?.source !== undefined;
    if (isFollowing || current.length === 0) return current;
    const { master, takesWrites, epoch: term } = advertised;
    const all = [master, ...advertised.replicas];
    const alternatives = all.flatMap((node) => {
      const peer = locations.get(node.uuid)?.peer;
      // After a change of the primary, it is unknown which replicas follow it, so the read port goes there too.
      const replicas = all.filter((one) => one !== node).map((one) => ({ ...one, isUp: false }));
      const routes = routesTo({ ...advertised, master: node, replicas, takesWrites: true });
      return peer === undefined ? [] : [{ watched: watchedNodeOf(state, node.uuid, peer), routes }];
    });
    return current.map((route, at): Route => {
      const replicas = alternatives.map(({ watched, routes }) => ({
        ...watched,
        route: routes[at] ?? route,
      }));
      return {
        ...route,
        withoutAgent: { term, primary: takesWrites ? { node: master.uuid, term } : null, replicas },
      };
    });
  });
  const own = new Set(nodes.map(portOfNode));
  return routes.filter(({ port }) => !own.has(port));
}

/**
 * Picks this host's read replica: the local one, else a ready one by hash to spread load. Never picks one that is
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
  const ready = record?.readiness?.ready ?? record?.synced;
  const following = replicas.filter(
    ({ uuid, isUp }) => isUp && uuid !== record?.node && ready?.includes(uuid) !== false,
  );
  const rankOf = (node: AdvertisedNode): number => (isHere(node) ? -1 : fnv1a52(`${self} ${node.uuid}`));
  return following.toSorted((a, b) => rankOf(a) - rankOf(b))[0];
}
