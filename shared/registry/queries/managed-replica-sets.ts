import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { mergeByKey } from "./database-config.ts";
import type { Configuration } from "#shared/registry/records/database-config.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

// `muster databases` keeps its replica sets in the same configuration as the orchestrator API. A rollback or a clean replaces that whole
// configuration, so these functions exempt the managed sets. Reducers use them.

/** Whether the cluster placed the replica set's members and removes them when the set is deleted. */
export function isManaged({ copies: replicas }: ReplicaSet): boolean {
  return replicas !== undefined;
}

/** A configuration's managed replica sets with their nodes and zones, except the uuids in `included`. */
export function managedPart(config: Configuration, included: readonly string[]) {
  const replicaSets = config.replicaSets.filter((set) => isManaged(set) && !included.includes(set.uuid));
  const replicas = new Set(replicaSets.flatMap((set) => set.nodes.map(({ uuid }) => uuid)));
  const nodes = config.nodes.filter(({ uuid }) => replicas.has(uuid));
  const zones = config.zones.filter(({ id }) => nodes.some(({ zoneId }) => zoneId === id));
  return { replicaSets, nodes, zones };
}

/**
 * Returns `target` with the managed replica sets taken from `current`. A set missing from `current` is restored only if
 * all its nodes are still registered; otherwise the hosts have removed its members.
 */
export function preserveManagedSets(
  target: Configuration,
  current: Configuration,
  included: readonly string[],
): Configuration {
  const uuidOf = ({ uuid }: { readonly uuid: string }): string => uuid;
  const registered = new Set(current.nodes.map(uuidOf));
  const intact = target.replicaSets.filter((set) => set.nodes.every(({ uuid }) => registered.has(uuid)));
  const former = managedPart(target, [...included, ...intact.map(uuidOf)]);
  const preserved = managedPart(current, included);
  const nodes = mergeByKey(
    target.nodes.filter((node) => !former.nodes.includes(node)),
    preserved.nodes,
    uuidOf,
  );
  return {
    ...target,
    zones: mergeByKey(preserved.zones, target.zones, ({ id }) => id),
    nodes,
    replicaSets: mergeByKey(
      target.replicaSets.filter((set) => !former.replicaSets.includes(set)),
      preserved.replicaSets,
      uuidOf,
    ),
    routers: target.routers.filter((router) => nodes.some(({ uuid }) => uuid === router.uuid)),
  };
}

/** Returns the managed replica sets that the target configuration would change or remove if not exempt. */
export function preservedSets(
  target: Configuration,
  current: Configuration,
  included: readonly string[],
): readonly ReplicaSet[] {
  const serializeSet = ({ replicaSets, nodes }: Configuration, set: ReplicaSet): string =>
    canonicalJson([
      replicaSets.filter(({ uuid }) => uuid === set.uuid),
      nodes.filter((node) => set.nodes.some(({ uuid }) => uuid === node.uuid)),
    ]);
  return managedPart(current, included).replicaSets.filter(
    (set) => serializeSet(target, set) !== serializeSet(current, set),
  );
}

/** Returns a name, port or node that a merged configuration uses twice, or null. */
export function findConfigConflict({ zones, replicaSets }: Configuration): string | null {
  const claims = [
    ...zones.map(({ name }) => `the zone name ${name}`),
    ...replicaSets.flatMap(({ name, port, readPort, nodes }) => [
      ...(name === undefined ? [] : [`the name ${name}`]),
      ...[port, readPort].flatMap((one) => (one === undefined ? [] : `the port ${one}`)),
      ...nodes.map(({ uuid }) => `the node ${uuid}`),
    ]),
  ];
  return claims.toSorted().find((claim, i, sorted) => claim === sorted[i + 1]) ?? null;
}
