import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { hostsOfMasters } from "#shared/registry/queries/nodes.ts";
import type { ConfigVersion } from "#shared/registry/records/config-version.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Seat, SetView } from "./set-view.ts";

/** The host on which a database node runs. */
export interface Place {
  readonly peer: MemberId;
  readonly engine: EngineKind;
  /** Whether the host is neither drained nor offline. */
  readonly inService: boolean;
}

/** Returns the location of every declared database by uuid. Duplicates resolve as in `detectedNode`. */
export function placesOf(state: Readonly<RegistryState>): ReadonlyMap<string, Place> {
  const masters = hostsOfMasters(state);
  const newestFirst = membersByUid(state).toReversed();
  const places = new Map<string, Place>();
  for (const { peer, engines = [], outOfService } of newestFirst) {
    for (const { uuid, engine } of engines) {
      if (places.get(uuid)?.peer !== (masters.get(uuid) ?? null))
        places.set(uuid, { peer, engine, inService: outOfService === undefined });
    }
  }
  return places;
}

/** Returns each set's replicating members. The list is empty if no host declares any of the set's nodes. */
export function seatsOf(
  { replicaSets, nodes }: ConfigVersion,
  places: ReadonlyMap<string, Place>,
): ReadonlyMap<string, readonly Seat[]> {
  const known = new Map(nodes.map((node) => [node.uuid, node]));
  return new Map(
    replicaSets.map((set) => {
      // All nodes of a set share one engine, so an undeclared node's engine is taken from the others.
      const engine = set.nodes.map(({ uuid }) => places.get(uuid)?.engine).find((one) => one !== undefined);
      const serving = engine === undefined ? [] : set.nodes.filter(({ off }) => !off);
      const seats = serving.map(({ uuid }): Seat => {
        const place = places.get(uuid);
        return {
          node: uuid,
          engine: place?.engine ?? engine ?? "tarantool",
          zone: known.get(uuid)?.zoneId ?? 0,
          peer: place?.peer ?? null,
          inService: place?.inService ?? false,
          priority: priorityOf(known.get(uuid)?.cfg ?? {}),
        };
      });
      return [set.uuid, seats];
    }),
  );
}

/** The replicating members of one applied replica set, and its configured primary. A set that is not applied has neither. */
export function appliedSeats(
  state: Readonly<RegistryState>,
  replicaset: string,
): Pick<SetView, "seats" | "wish"> {
  const applied = appliedConfiguration(state);
  const set = applied?.replicaSets.find(({ uuid }) => uuid === replicaset);
  if (applied === null || set === undefined) return { seats: [], wish: "" };
  const seats = seatsOf({ ...applied, replicaSets: [set] }, placesOf(state)).get(replicaset) ?? [];
  return { seats, wish: set.master };
}

/**
 * Returns the uuids of all sets and member nodes in earlier versions. No others can have accepted writes. Null if the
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

const USUAL_PRIORITY = 100;

export function isPriority(option: string): boolean {
  return /^(?:replica|slave)-priority$/i.test(option);
}

/** Reads `replica-priority` with Redis Sentinel's names and semantics. Muster uses it for every engine. */
export function priorityOf(cfg: Readonly<Record<string, unknown>>): number {
  const [, value] = Object.entries(cfg).find(([name]) => isPriority(name)) ?? [];
  const priority = Number(value ?? USUAL_PRIORITY);
  return Number.isInteger(priority) && priority >= 0 ? priority : USUAL_PRIORITY;
}
