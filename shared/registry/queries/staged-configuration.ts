import { byText } from "#shared/lib/canonical-json.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { Router } from "#shared/registry/records/vshard-router.ts";
import type { Zone } from "#shared/registry/records/zone.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { appliedConfiguration, EMPTY_CONFIGURATION } from "./database-config.ts";
import { nodesOfHost, type DetectedNode } from "./database-nodes.ts";
import { membersByUid } from "./members.ts";

// Queries of the orchestrator's draft, for its dialect and the reducers. Everything else reads databases.ts.

/** Returns the staged database configuration, which the next version would contain. */
export function stagedConfiguration(state: Readonly<RegistryState>): Configuration {
  return {
    zones: zonesById(state),
    weights: state.weights,
    nodes: nodesByUuid(state),
    replicaSets: replicaSetsByUuid(state),
    routers: routersByUuid(state),
    shardings: [...state.shardings.values()].toSorted((a, b) => byText(a.name, b.name)),
  };
}

/**
 * Returns the applied configuration with the primaries chosen by later failovers and switchovers, which update only the
 * staged configuration.
 */
export function effectiveConfiguration(state: Readonly<RegistryState>): Configuration {
  const applied = appliedConfiguration(state) ?? EMPTY_CONFIGURATION;
  const replicaSets = applied.replicaSets.map((set) => {
    const { node, former } = state.masters.get(set.uuid) ?? {};
    const master = state.replicaSets.get(set.uuid)?.master ?? set.master;
    const isElected =
      master === (node ?? former) && set.nodes.some(({ uuid, off }) => uuid === master && !off);
    return isElected && master !== set.master ? { ...set, master } : set;
  });
  return { ...applied, replicaSets };
}

/**
 * Returns all unregistered agents and declared databases, oldest host first (Orchestrator API reference). Omits failed
 * hosts, and an agent named like one of its host's databases, because the name would be ambiguous.
 */
export function detectedNodes(state: Readonly<RegistryState>): DetectedNode[] {
  return membersByUid(state)
    .filter(({ failedAt }) => failedAt === null)
    .flatMap((member) => {
      const [own, ...engines] = nodesOfHost(member);
      return engines.some(({ name }) => name === own.name) ? engines : [own, ...engines];
    })
    .filter(({ uuid }) => !state.nodes.has(uuid));
}

export function nodesByUuid(state: Readonly<RegistryState>): RegisteredNode[] {
  return [...state.nodes.values()].toSorted((a, b) => byText(a.uuid, b.uuid));
}

/** Finds a node by `HOSTNAME:INSTANCE_NAME`, preferring a current member's node over a departed host's. */
export function findNodeByName(
  { nodes, members }: Pick<RegistryState, "nodes" | "members">,
  text: string,
): RegisteredNode | undefined {
  const matching = [...nodes.values()]
    .filter(({ hostname, name }) => text === `${hostname}:${name}`)
    .toSorted((a, b) => byText(a.uuid, b.uuid));
  if (matching.length < 2) return matching[0];
  const present = new Set([...members.values()].flatMap(nodesOfHost).map(({ uuid }) => uuid));
  return matching.find(({ uuid }) => present.has(uuid)) ?? matching[0];
}

export function replicaSetsByUuid({ replicaSets }: Pick<RegistryState, "replicaSets">): ReplicaSet[] {
  return [...replicaSets.values()].toSorted((a, b) => byText(a.uuid, b.uuid));
}

export function routersByUuid({ routers }: Pick<RegistryState, "routers">): Router[] {
  return [...routers.values()].toSorted((a, b) => byText(a.uuid, b.uuid));
}

export function setOfNode(
  { replicaSets }: Pick<RegistryState, "replicaSets">,
  node: string,
): ReplicaSet | undefined {
  for (const set of replicaSets.values()) if (set.nodes.some(({ uuid }) => uuid === node)) return set;
  return undefined;
}

export function zonesById(state: Readonly<RegistryState>): Zone[] {
  return [...state.zones.values()].toSorted((a, b) => a.id - b.id);
}
