import { byText, canonicalJson } from "#shared/lib/canonical-json.ts";
import type { ConfigVersion, Configuration } from "#shared/registry/records/database-config.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Returns the latest configuration version, which databases apply; null before the first. */
export function appliedConfiguration({
  configVersions,
  nextConfigVersion,
}: Readonly<RegistryState>): ConfigVersion | null {
  const newest = configVersions.get(nextConfigVersion - 1);
  if (newest !== undefined || configVersions.size === 0) return newest ?? null;
  // A cluster recovery leaves a gap in the configuration version numbers.
  return configVersions.get(Math.max(...configVersions.keys())) ?? null;
}

interface ConfigIndex {
  readonly nodes: ReadonlyMap<string, RegisteredNode>;
  readonly sets: ReadonlyMap<string, ReplicaSet>;
  /** If several replica sets have one name, it means the newest. */
  readonly setByName: ReadonlyMap<string | undefined, ReplicaSet>;
  readonly setOfNode: ReadonlyMap<string, ReplicaSet>;
}

const INDEXES = new WeakMap<Configuration, ConfigIndex>();

/** Indexes a version, for lookups that each database's control loop repeats several times a second. */
export function indexOfVersion(version: Configuration): ConfigIndex {
  const index = INDEXES.get(version) ?? {
    nodes: new Map(version.nodes.map((node) => [node.uuid, node])),
    sets: new Map(version.replicaSets.map((set) => [set.uuid, set])),
    setByName: new Map(
      version.replicaSets.toSorted((a, b) => (a.uid ?? 0) - (b.uid ?? 0)).map((set) => [set.name, set]),
    ),
    setOfNode: new Map(version.replicaSets.flatMap((set) => set.nodes.map(({ uuid }) => [uuid, set]))),
  };
  INDEXES.set(version, index);
  return index;
}

export const EMPTY_CONFIGURATION: Configuration = {
  zones: [],
  weights: {},
  nodes: [],
  replicaSets: [],
  routers: [],
  shardings: [],
};

/** Returns the applied version's content, from which the next version can be built. */
export function appliedContent(state: Readonly<RegistryState>): Configuration {
  const { zones, weights, nodes, replicaSets, routers, shardings } =
    appliedConfiguration(state) ?? EMPTY_CONFIGURATION;
  return { zones, weights, nodes, replicaSets, routers, shardings };
}

/** Merges two lists and sorts by key. For equal keys, `others` wins. */
export function mergeByKey<T>(
  existing: readonly T[],
  others: readonly T[],
  keyOf: (record: T) => number | string,
): T[] {
  const all = new Map([...existing, ...others].map((record) => [keyOf(record), record]));
  return [...all]
    .toSorted(([a], [b]) => (typeof a === "number" ? a - Number(b) : byText(a, String(b))))
    .map(([, record]) => record);
}

/** Returns the applied replica set in which a node is enabled. */
export function appliedSetOf(state: Readonly<RegistryState>, node: string): ReplicaSet | undefined {
  const sets = appliedConfiguration(state)?.replicaSets ?? [];
  return sets.find(({ nodes }) => nodes.some(({ uuid, off }) => uuid === node && !off));
}

export function parseVersionNumber(text: string): number | null {
  return /^[1-9]\d{0,14}$/.test(text) ? Number(text) : null;
}

/** Returns a configuration version by number; null if it was evicted or never existed. */
export function findConfigVersion(
  { configVersions }: Pick<RegistryState, "configVersions">,
  text: string,
): ConfigVersion | null {
  return configVersions.get(parseVersionNumber(text) ?? 0) ?? null;
}

export const CONFIG_LIST_KEYS = {
  zones: "id",
  nodes: "uuid",
  replicaSets: "uuid",
  routers: "uuid",
  shardings: "name",
} as const satisfies Partial<Record<keyof Configuration, string>>;
export type ListName = keyof typeof CONFIG_LIST_KEYS;

export interface ConfigChange {
  readonly what: ListName | "weights";
  /** Key of the changed configuration record; empty for the zone weights. */
  readonly id: string;
  readonly op: "add" | "change" | "remove";
  /** Names of changed fields, such as `uri` or `cfg.listen`. Values are omitted because some are secret. */
  readonly fields: readonly string[];
}

/** Returns the diff between two database configurations, ordered by list and key. */
export function changesBetween(from: Configuration, to: Configuration): ConfigChange[] {
  const lists = (Object.keys(CONFIG_LIST_KEYS) as ListName[]).flatMap((what) =>
    changesOfList(what, from, to),
  );
  const fields = differingFields(from.weights, to.weights);
  const weights: ConfigChange = { what: "weights", id: "", op: "change", fields };
  return fields.length === 0 ? lists : [...lists, weights];
}

type Fields = Readonly<Record<string, unknown>>;

function changesOfList(what: ListName, from: Configuration, to: Configuration): ConfigChange[] {
  const byKey = (config: Configuration): Map<string, Fields> =>
    new Map(
      (config[what] as readonly Fields[]).map((record) => [String(record[CONFIG_LIST_KEYS[what]]), record]),
    );
  const [before, after] = [byKey(from), byKey(to)];
  const changes: ConfigChange[] = [];
  for (const [id, record] of after) {
    const existing = before.get(id);
    if (existing === undefined) changes.push({ what, id, op: "add", fields: [] });
    else if (existing !== record) {
      // Ignore a replica set's uid, which is assigned automatically.
      const fields = differingFields(existing, record).filter((name) => name !== "uid");
      if (fields.length > 0) changes.push({ what, id, op: "change", fields });
    }
  }
  for (const id of before.keys()) if (!after.has(id)) changes.push({ what, id, op: "remove", fields: [] });
  return changes;
}

/** Names the fields in which two configuration records differ, listing engine options (`cfg`) individually. */
export function differingFields(a: Fields, b: Fields): string[] {
  const names = [...new Set([...Object.keys(a), ...Object.keys(b)])].toSorted(byText);
  return names.flatMap((name) => {
    if (canonicalJson(a[name]) === canonicalJson(b[name])) return [];
    if (name !== "cfg") return [name];
    return differingFields(a[name] as Fields, b[name] as Fields).map((option) => `cfg.${option}`);
  });
}
