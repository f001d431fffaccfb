import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { hostsOfPrimaries } from "#shared/registry/queries/database-nodes.ts";
import type { ConfigVersion } from "#shared/registry/records/database-config.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { SetReplica, SetView } from "./replica-set-view.ts";

export interface NodeLocation {
  readonly peer: MemberId;
  readonly engine: EngineKind;
  /** Whether the host is neither drained nor offline. */
  readonly inService: boolean;
}

/** Returns the location of every declared database by uuid. Duplicates resolve as in `detectedNode`. */
export function nodeLocationsOf(state: Readonly<RegistryState>): ReadonlyMap<string, NodeLocation> {
  const primaries = hostsOfPrimaries(state);
  const newestFirst = membersByUid(state).toReversed();
  const locations = new Map<string, NodeLocation>();
  for (const { peer, engines = [], outOfService } of newestFirst) {
    for (const { uuid, engine } of engines) {
      if (locations.get(uuid)?.peer !== (primaries.get(uuid) ?? null))
        locations.set(uuid, { peer, engine, inService: outOfService === undefined });
    }
  }
  return locations;
}

/** Whether no member runs any of a set's nodes, as after all their hosts were replaced or removed. */
export function hasNoHost({ nodes }: ReplicaSet, locations: ReadonlyMap<string, NodeLocation>): boolean {
  return !nodes.some(({ uuid }) => locations.has(uuid));
}

/** Returns each set's serving replicas. The list is empty if no host declares any of the set's nodes. */
export function setReplicasOf(
  { replicaSets, nodes }: ConfigVersion,
  locations: ReadonlyMap<string, NodeLocation>,
): ReadonlyMap<string, readonly SetReplica[]> {
  const known = new Map(nodes.map((node) => [node.uuid, node]));
  return new Map(
    replicaSets.map((set) => {
      // All nodes of a set share one engine, so an undeclared node's engine is taken from the others.
      const engine = set.nodes
        .map(({ uuid }) => locations.get(uuid)?.engine)
        .find((one) => one !== undefined);
      if (engine === undefined) return [set.uuid, []];
      const serving = set.nodes.filter(({ off }) => !off);
      const replicas = serving.map(({ uuid }): SetReplica => {
        const location = locations.get(uuid);
        return {
          node: uuid,
          engine: location?.engine ?? engine,
          zone: known.get(uuid)?.zoneId ?? 0,
          peer: location?.peer ?? null,
          inService: location?.inService ?? false,
          priority: priorityOf(known.get(uuid)?.cfg ?? {}),
        };
      });
      return [set.uuid, replicas];
    }),
  );
}

/** The serving replicas of one applied replica set, and its configured primary. A set that is not applied has neither. */
export function appliedSetReplicas(
  state: Readonly<RegistryState>,
  replicaset: string,
): Pick<SetView, "replicas" | "configuredPrimary"> {
  const applied = appliedConfiguration(state);
  const set = applied?.replicaSets.find(({ uuid }) => uuid === replicaset);
  if (applied === null || set === undefined) return { replicas: [], configuredPrimary: "" };
  const replicas =
    setReplicasOf({ ...applied, replicaSets: [set] }, nodeLocationsOf(state)).get(replicaset) ?? [];
  return { replicas, configuredPrimary: set.master };
}

/**
 * Returns the uuids of all sets and their nodes in earlier versions. No others can have accepted writes. Null if the
 * version history is incomplete.
 */
export function usedBefore(
  { cluster, configVersions }: Readonly<RegistryState>,
  newest: ConfigVersion,
): ReadonlySet<string> | null {
  if (cluster?.incarnation !== 1 || !configVersions.has(1)) return null;
  const older = [...configVersions.values()].filter((version) => version !== newest);
  const sets = older.flatMap(({ replicaSets }) => replicaSets);
  return new Set(sets.flatMap(({ uuid, nodes }) => [uuid, ...nodes.map((node) => node.uuid)]));
}

const DEFAULT_PRIORITY = 100;

export function isPriority(option: string): boolean {
  return /^(?:replica|slave)-priority$/i.test(option);
}

/** Reads `replica-priority` with Redis Sentinel's names and semantics. Muster uses it for every engine. */
export function priorityOf(cfg: Readonly<Record<string, unknown>>): number {
  const [, value] = Object.entries(cfg).find(([name]) => isPriority(name)) ?? [];
  const priority = Number(value ?? DEFAULT_PRIORITY);
  return Number.isInteger(priority) && priority >= 0 ? priority : DEFAULT_PRIORITY;
}
