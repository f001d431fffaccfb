import type { Configuration } from "#shared/registry/records/database-config.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { appliedConfiguration, EMPTY_CONFIGURATION, indexOfVersion } from "./database-config.ts";

// A name or a port is taken if an applied database or the orchestrator's draft uses it, because either may be what runs next.

type State = Readonly<RegistryState>;

function bothSides(state: State): Pick<Configuration, "replicaSets" | "nodes"> {
  const { replicaSets, nodes } = appliedConfiguration(state) ?? EMPTY_CONFIGURATION;
  return {
    replicaSets: [...replicaSets, ...state.replicaSets.values()],
    nodes: [...nodes, ...state.nodes.values()],
  };
}

/** Maps each taken name and proxy port to the UUIDs of the replica sets that use it. */
function databaseClaims(state: State): ReadonlyMap<string | number, ReadonlySet<string>> {
  const claims = new Map<string | number, Set<string>>();
  for (const { uuid, name, port, readPort } of bothSides(state).replicaSets)
    for (const claim of [name, port, readPort])
      if (claim !== undefined) claims.set(claim, (claims.get(claim) ?? new Set()).add(uuid));
  return claims;
}

/** Whether a replica set other than `own` uses a name or a proxy port. */
export function isClaimed(state: State, nameOrPort: string | number, own?: string): boolean {
  return [...(databaseClaims(state).get(nameOrPort) ?? [])].some((uuid) => uuid !== own);
}

/** Returns the ports of all proxies and nodes. */
export function claimedPorts(state: State): Set<number> {
  const proxies = databaseClaims(state)
    .keys()
    .filter((claim) => typeof claim === "number");
  return new Set([...proxies, ...claimedNodePorts(state)]);
}

export function claimedNodePorts(state: State): Set<number> {
  return new Set(bothSides(state).nodes.map(portOfNode));
}

/** Whether a node is registered, or is a replica of an applied database. */
export function isNodeClaimed(state: State, uuid: string): boolean {
  const applied = appliedConfiguration(state) ?? EMPTY_CONFIGURATION;
  return state.nodes.has(uuid) || indexOfVersion(applied).setOfNode.has(uuid);
}

/** Whether sharding is on, or staged. */
export function hasSharding(state: State): boolean {
  return state.shardings.size + (appliedConfiguration(state)?.shardings.length ?? 0) > 0;
}

export function portOfNode({ uri }: Pick<RegisteredNode, "uri">): number {
  return Number(uri.slice(uri.lastIndexOf(":") + 1));
}
