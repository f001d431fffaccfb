import { byText, canonicalJson } from "#shared/lib/order.ts";
import { nodesByUuid } from "#shared/registry/queries/nodes.ts";
import { replicaSetsByUuid, routersByUuid } from "#shared/registry/queries/replica-sets.ts";
import { zonesById } from "#shared/registry/queries/zones.ts";
import type { ConfigVersion, Configuration } from "#shared/registry/records/config-version.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** The configuration as it is written now: what the next version would hold. */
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

/** The newest version, which the engines follow; null before the first. */
export function appliedConfiguration({
  configVersions,
  nextConfigVersion,
}: Readonly<RegistryState>): ConfigVersion | null {
  const newest = configVersions.get(nextConfigVersion - 1);
  if (newest !== undefined || configVersions.size === 0) return newest ?? null;
  // After a recovery the numbers go on higher up.
  return configVersions.get(Math.max(...configVersions.keys())) ?? null;
}

/** What a cluster without a version has applied. */
export const EMPTY_CONFIGURATION: Configuration = {
  zones: [],
  weights: {},
  nodes: [],
  replicaSets: [],
  routers: [],
  shardings: [],
};

/** The applied configuration with the primaries that failovers and switchovers have chosen since. They update only the staged one. */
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

/** Both lists in the order of their keys, as a configuration has them. For equal keys the record of `others` wins. */
export function merged<T>(
  known: readonly T[],
  others: readonly T[],
  keyOf: (record: T) => number | string,
): T[] {
  const all = new Map([...known, ...others].map((record) => [keyOf(record), record]));
  return [...all]
    .toSorted(([a], [b]) => (typeof a === "number" ? a - Number(b) : byText(a, String(b))))
    .map(([, record]) => record);
}

/** The applied set in which a node replicates now. */
export function appliedSetOf(state: Readonly<RegistryState>, node: string): ReplicaSet | undefined {
  const sets = appliedConfiguration(state)?.replicaSets ?? [];
  return sets.find(({ nodes }) => nodes.some(({ uuid, off }) => uuid === node && !off));
}

/** A version's number from a path or a query: plain decimal. Null for anything else. */
export function versionNumber(text: string): number | null {
  return /^[1-9]\d{0,14}$/.test(text) ? Number(text) : null;
}

/** The version with this number. Null when it is not kept, or never was. */
export function versionCalled(
  { configVersions }: Pick<RegistryState, "configVersions">,
  text: string,
): ConfigVersion | null {
  return configVersions.get(versionNumber(text) ?? 0) ?? null;
}

/** The lists of a configuration, with what tells their records apart. */
export const LISTS = {
  zones: "id",
  nodes: "uuid",
  replicaSets: "uuid",
  routers: "uuid",
  shardings: "name",
} as const satisfies Partial<Record<keyof Configuration, string>>;
export type ListName = keyof typeof LISTS;

export interface ConfigChange {
  readonly what: ListName | "weights";
  /** The record's key; empty for the weights. */
  readonly id: string;
  readonly op: "add" | "change" | "remove";
  /** What differs, for a change: `uri`, `cfg.listen`. Values are left out: some are secret. */
  readonly fields: readonly string[];
}

/** What leads from one configuration to the other, in the order of lists and keys. */
export function changesBetween(from: Configuration, to: Configuration): ConfigChange[] {
  const lists = (Object.keys(LISTS) as ListName[]).flatMap((what) => changesOfList(what, from, to));
  const fields = differingFields(from.weights, to.weights);
  const weights: ConfigChange = { what: "weights", id: "", op: "change", fields };
  return fields.length === 0 ? lists : [...lists, weights];
}

type Fields = Readonly<Record<string, unknown>>;

function changesOfList(what: ListName, from: Configuration, to: Configuration): ConfigChange[] {
  const byKey = (config: Configuration): Map<string, Fields> =>
    new Map((config[what] as readonly Fields[]).map((record) => [String(record[LISTS[what]]), record]));
  const [before, after] = [byKey(from), byKey(to)];
  const changes: ConfigChange[] = [];
  for (const [id, record] of after) {
    const known = before.get(id);
    if (known === undefined) changes.push({ what, id, op: "add", fields: [] });
    else if (known !== record) {
      // The uid of a replica set is nobody's choice.
      const fields = differingFields(known, record).filter((name) => name !== "uid");
      if (fields.length > 0) changes.push({ what, id, op: "change", fields });
    }
  }
  for (const id of before.keys()) if (!after.has(id)) changes.push({ what, id, op: "remove", fields: [] });
  return changes;
}

/** Names of the fields that differ; those of `cfg` one by one. */
function differingFields(a: Fields, b: Fields): string[] {
  const names = [...new Set([...Object.keys(a), ...Object.keys(b)])].toSorted(byText);
  return names.flatMap((name) => {
    if (canonicalJson(a[name]) === canonicalJson(b[name])) return [];
    if (name !== "cfg") return [name];
    return differingFields(a[name] as Fields, b[name] as Fields).map((option) => `cfg.${option}`);
  });
}
