import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { hostsOfMasters } from "#shared/registry/queries/nodes.ts";
import type { ConfigVersion } from "#shared/registry/records/config-version.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Seat, SetView } from "./set-view.ts";

/** Where a database is. */
export interface Place {
  readonly peer: MemberId;
  readonly engine: EngineKind;
  /** Whether its host is neither drained nor offline. */
  readonly inService: boolean;
}

/** All declared databases by their uuids. Of several hosts that declare one, the same has it as for detectedNode. */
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

/** The databases that replicate in each set; a set in which no node is a database that a host declares has none. */
export function seatsOf(
  { replicaSets, nodes }: ConfigVersion,
  places: ReadonlyMap<string, Place>,
): ReadonlyMap<string, readonly Seat[]> {
  const known = new Map(nodes.map((node) => [node.uuid, node]));
  return new Map(
    replicaSets.map((set) => {
      // All databases of a set have the same engine: of one that is not declared now, it is taken from the others.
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
 * Everything that was ever in a replica set before this version: sets and nodes, by their uuids. Who is not among them cannot have taken
 * writes. Null: not all versions are known any more.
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

/** The option of Redis by which Sentinel chooses, with the names and values that it has there. muster goes by it whatever the engine. */
export function priorityOf(cfg: Readonly<Record<string, unknown>>): number {
  const [, value] = Object.entries(cfg).find(([name]) => isPriority(name)) ?? [];
  const priority = Number(value ?? USUAL_PRIORITY);
  return Number.isInteger(priority) && priority >= 0 ? priority : USUAL_PRIORITY;
}
