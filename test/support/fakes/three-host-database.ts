import type { ConfigVersion } from "#shared/registry/records/database-config.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

import { seedFacts, SELF_PEER, type FakeApi } from "./fake-api.ts";

export const PEERS = { a: SELF_PEER, b: "12D3KooWb", c: "12D3KooWc" } as const;

/** Creates a cluster of the hosts a, b and c, each with a node `on-HOST` of the Redis database `shop`. */
export async function addDatabase(
  api: FakeApi,
  { primary = "a" }: { readonly primary?: keyof typeof PEERS } = {},
): Promise<void> {
  await api.createCluster({ host: "a" });
  await api.addMember(PEERS.b, "b");
  await api.addMember(PEERS.c, "c");
  const { members, configVersions, masters, replicaSets } = api.registry.state;
  const nodes = Object.entries(PEERS).map(([hostname, peer]) => {
    const uuid = `on-${hostname}`;
    const engines = [{ uuid, name: "shop", engine: "redis" } as const];
    members.set(peer, { ...(members.get(peer) as Member), status: "active", engines });
    api.membership.receive({
      peer,
      name: peer,
      facts: seedFacts(),
      apiUrls: [],
      meshAddrs: [],
      troubles: [],
    });
    return { uuid, hostname, name: "shop", uri: `${hostname}:20000`, user: "shop:pw", cfg: {} };
  });
  const node = `on-${primary}`;
  const set = {
    uuid: "set",
    name: "shop",
    port: 10_000,
    master: node,
    nodes: nodes.map(({ uuid }) => ({ uuid, off: false })),
  };
  replicaSets.set("set", set);
  configVersions.set(1, {
    version: 1,
    nodes,
    replicaSets: [set],
    routers: [],
    shardings: [],
  } as unknown as ConfigVersion);
  const noHandover = { former: null, next: null, position: null, released: false };
  masters.set("set", {
    replicaset: "set",
    term: 1,
    version: 1,
    node,
    host: PEERS[primary],
    begun: true,
    ...noHandover,
  });
}

/** Changes the database of `addDatabase`. `replicas` keeps only the first so many. */
export function changeDatabase(
  api: FakeApi,
  { replicas = 3, ...fields }: Partial<ReplicaSet> & { readonly replicas?: number },
): void {
  const set = api.registry.state.replicaSets.get("set") as ReplicaSet;
  Object.assign(set, fields, { nodes: set.nodes.slice(0, replicas) });
}
