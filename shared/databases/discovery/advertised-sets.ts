import { nodeLocationsOf, priorityOf } from "#shared/databases/ha/set-replicas.ts";
import { EngineKind, ENGINES } from "#shared/model/engine-kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import type { RegistryState } from "#shared/registry/state.ts";

export interface AdvertisedNode {
  readonly uuid: string;
  /** The database node's address exactly as registered, since Sentinel clients compare addresses as strings. */
  readonly host: string;
  readonly port: string;
  /** Whether the node's host is alive. */
  readonly isUp: boolean;
  /** Promotion tie-breaker: the lowest value wins, and 0 means never. */
  readonly priority: number;
}

/** A replica set as advertised to Sentinel clients. */
export interface AdvertisedSet {
  readonly uuid: string;
  readonly name: string;
  /** The current primary or, while there is none, the last one. */
  readonly master: AdvertisedNode;
  readonly takesWrites: boolean;
  readonly replicas: readonly AdvertisedNode[];
  /** The replica set's Sentinel epoch, which increases with each change of primary. */
  readonly epoch: number;
}

/** Returns the applied replica sets of these engines, sorted by name. */
export function advertisedSets(
  state: Readonly<RegistryState>,
  isAlive: (peer: MemberId) => boolean,
  engines: readonly EngineKind[] = EngineKind.enum.filter((engine) => ENGINES[engine].servesRedisTools),
): readonly AdvertisedSet[] {
  const { replicaSets = [], nodes = [] } = appliedConfiguration(state) ?? {};
  const locations = nodeLocationsOf(state);
  const known = new Map(nodes.map((node) => [node.uuid, node]));
  const sets = replicaSets.flatMap((set): AdvertisedSet[] => {
    const kinds = set.nodes.flatMap(({ uuid }) => locations.get(uuid)?.engine ?? []);
    if (!kinds.some((engine) => engines.includes(engine))) return [];
    const serving = set.nodes.flatMap(({ uuid, off }): AdvertisedNode[] => {
      const address = parseAddress(known.get(uuid)?.uri ?? "");
      const peer = locations.get(uuid)?.peer;
      const isUp = peer !== undefined && isAlive(peer);
      const priority = priorityOf(known.get(uuid)?.cfg ?? {});
      return off || address === null ? [] : [{ uuid, ...address, isUp, priority }];
    });
    const record = state.masters.get(set.uuid);
    const writer = writerOf(record);
    const master =
      serving.find(({ uuid }) => uuid === writer?.node) ?? serving.find(({ uuid }) => uuid === set.master);
    if (master === undefined) return [];
    return [
      {
        uuid: set.uuid,
        name: set.name ?? set.uuid,
        master,
        takesWrites: writer?.isCurrent === true && master.uuid === writer.node,
        replicas: serving.filter((node) => node !== master),
        epoch: record?.term ?? 0,
      },
    ];
  });
  return sets.toSorted((a, b) => (a.name < b.name ? -1 : 1));
}

/** Finds a set by name or uuid. Accepts the `@internal` suffix, Redis Enterprise's alias for internal addresses. */
export function findSetByName(sets: readonly AdvertisedSet[], text: string): AdvertisedSet | undefined {
  const name = text.replace(/@internal$/, "");
  return sets.find((set) => set.name === name) ?? sets.find(({ uuid }) => uuid === name);
}

/** Returns the node that last accepted writes and whether it still does, or null if none ever did. */
function writerOf(
  record: Primary | undefined,
): { readonly node: string; readonly isCurrent: boolean } | null {
  if (record === undefined) return null;
  const { node, former, term, writer, begun = false } = record;
  if (writer !== undefined) return { node: writer.node, isCurrent: node !== null && writer.term === term };
  // No node has been recorded as accepting writes yet.
  const last = node ?? former;
  return last === null ? null : { node: last, isCurrent: node !== null && begun };
}

export function parseAddress(uri: string): { readonly host: string; readonly port: string } | null {
  const found = /^(?:\[([^\]]+)\]|([^:]+)):(\d+)$/.exec(uri);
  const host = found?.[1] ?? found?.[2];
  return host === undefined ? null : { host, port: found?.[3] ?? "" };
}
