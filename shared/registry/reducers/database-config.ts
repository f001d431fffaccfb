import { Type } from "typebox";

import { byText } from "#shared/lib/canonical-json.ts";
import { jsonLength } from "#shared/registry/config-version-differences.ts";
import {
  CONFIG_BYTES_MAX,
  CONFIG_VERSIONS_MAX,
  ENGINES_PER_HOST_MAX,
  NODES_MAX,
} from "#shared/registry/limits.ts";
import { validateConfiguration } from "#shared/registry/queries/validate-database-config.ts";
import {
  appliedConfiguration,
  appliedContent,
  changesBetween,
  CONFIG_LIST_KEYS,
  type ListName,
} from "#shared/registry/queries/database-config.ts";
import {
  findConfigConflict,
  managedPart,
  preserveManagedSets,
} from "#shared/registry/queries/managed-replica-sets.ts";
import { enginesByUuid } from "#shared/registry/queries/database-nodes.ts";
import { encryptionOverhead } from "#shared/registry/queries/database-login-encryption.ts";
import { Count, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import type { ConfigVersion, Configuration } from "#shared/registry/records/database-config.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { done, refuse, recordSet, recordDeleted, type Refused, type Touched } from "./result-types.ts";
import { Uri } from "./database-node.ts";
import { rule } from "./define-command.ts";
import { withUids } from "./replica-set-uids.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { recordsOf, type AnyKey, type AnyRecord } from "#shared/registry/tables.ts";
import { safeSetsWithoutProxy } from "#shared/registry/queries/safe-without-proxy.ts";
import { shardsOf } from "#shared/registry/queries/sharding.ts";
import { resetBootstrap } from "./sharding.ts";
import {
  effectiveConfiguration,
  stagedConfiguration,
} from "#shared/registry/queries/staged-configuration.ts";

/** Publishes the staged configuration as the next version, which the databases then apply. */
const applyConfig = rule({}, (state, _command, { at }) => {
  const staged = stagedConfiguration(state);
  return (
    checkApplicable(state, staged) ??
    addVersion(state, { createdAt: at, ...staged }, setsNamingLostPrimary(state, staged.replicaSets))
  );
});

/** A version that still names a set's lost primary does not ask to promote it, because it may lack acknowledged writes. */
function setsNamingLostPrimary(state: RegistryState, sets: readonly ReplicaSet[]): ReplicaSet[] {
  return sets.filter(({ uuid, master }) => {
    const primary = state.masters.get(uuid);
    return primary?.node === null && primary.former === master;
  });
}

export function checkApplicable(state: RegistryState, desired: Configuration): Refused | null {
  const applied = appliedConfiguration(state);
  const error = validateConfiguration(desired, {
    buckets: applied?.buckets,
    engines: enginesByUuid(state),
    shards: shardsOf(state, desired),
  });
  if (error !== null) return refuse("cfg_error", error);
  const excess = jsonLength(desired) - CONFIG_BYTES_MAX;
  return excess > 0 && excess > desired.nodes.reduce((sum, node) => sum + encryptionOverhead(node), 0)
    ? refuse("too_large", { what: "the configuration", limit_bytes: CONFIG_BYTES_MAX })
    : checkSafeSets(state, desired);
}

/** Refuses a `safe` set that would behave as `fast`. One that does so already has an issue, and blocks no other change. */
function checkSafeSets(state: RegistryState, desired: Configuration): Refused | null {
  const engines = enginesByUuid(state);
  const known = safeSetsWithoutProxy(appliedContent(state), engines);
  for (const [uuid, reason] of safeSetsWithoutProxy(desired, engines))
    if (!known.has(uuid)) return refuse("cfg_error", { where: `the replica set ${uuid}`, reason });
  return null;
}

/**
 * Changes the URIs of replicas whose host has another address, both staged and applied. A URI other than `from` stays. So
 * do all other staged changes, and every primary.
 */
const moveNodes = rule(
  { moves: Type.Array(Type.Object({ uuid: Uuid, from: Uri, to: Uri }), { maxItems: ENGINES_PER_HOST_MAX }) },
  (state, { moves }, { at }) => {
    const byUuid = new Map(moves.map((move) => [move.uuid, move]));
    const moved = (node: RegisteredNode): RegisteredNode => {
      const move = byUuid.get(node.uuid);
      return move?.from === node.uri ? { ...node, uri: move.to } : node;
    };
    const staged = moves.flatMap(({ uuid }) => {
      const node = state.nodes.get(uuid);
      if (node === undefined || moved(node) === node) return [];
      state.nodes.set(uuid, moved(node));
      return recordSet("nodes", uuid);
    });
    const applied = appliedContent(state);
    if (applied.nodes.every((node) => moved(node) === node)) return done(staged);
    const content = { createdAt: at, ...applied, nodes: applied.nodes.map(moved) };
    return done([...staged, ...addVersion(state, content, applied.replicaSets).touched]);
  },
);

/** UUIDs of the managed replica sets that the command may change. If absent, it may change all. */
const Included = Type.Optional(Type.Array(Uuid, { maxItems: NODES_MAX }));

/** Rolls back to an older version by staging and republishing it. The bucket count stays that of the existing data. */
const restoreConfig = rule({ version: Count, included: Included }, (state, { version, included }, { at }) => {
  const existing = state.configVersions.get(version);
  if (existing === undefined) return refuse("not_found", { what: `topology version ${version}` });
  const appliedBuckets = appliedConfiguration(state)?.buckets;
  const target =
    included === undefined
      ? existing
      : preserveManagedSets(existing, effectiveConfiguration(state), included);
  const preserved = included === undefined ? [] : managedPart(target, included).replicaSets;
  const conflict = preserved.length === 0 ? null : findConfigConflict(target);
  if (conflict !== null) {
    const reason = `that version uses ${conflict}, which a managed database has now`;
    return refuse("change_refused", { what: `roll back to version ${version}`, reason });
  }
  const unsafe = checkSafeSets(state, target);
  if (unsafe !== null) return unsafe;
  const { zones, weights, nodes, routers } = target;
  const replicaSets = withUids(state, target.replicaSets);
  const shardings = existing.shardings.map((sharding) => {
    const { replaces: _, ...settings } = sharding;
    return { ...settings, bucketCount: appliedBuckets ?? sharding.bucketCount };
  });
  const content = { zones, weights, nodes, replicaSets, routers, shardings };
  const restored = stage(state, content);
  const others = replicaSets.filter((set) => !preserved.some(({ uuid }) => uuid === set.uuid));
  const unaffected = [...preserved, ...setsNamingLostPrimary(state, others)];
  const added = addVersion(state, { createdAt: at, restores: version, ...content }, unaffected);
  return done([...restored, ...added.touched], added.value);
});

/** Clears the staged configuration and, if `nodes` is set, the node registrations. Zones and weights stay. */
const cleanConfig = rule({ nodes: Type.Boolean(), included: Included }, (state, { nodes, included }) => {
  const staged = stagedConfiguration(state);
  const empty = { ...staged, replicaSets: [], routers: [], shardings: [], ...(nodes && { nodes: [] }) };
  return done(stage(state, included === undefined ? empty : preserveManagedSets(empty, staged, included)));
});

/** Adds a database configuration version, which carries the replica sets in `unaffectedSets` over unchanged. */
export function addVersion(
  state: RegistryState,
  content: Omit<ConfigVersion, "version">,
  unaffectedSets: readonly ReplicaSet[] = [],
) {
  const version = state.nextConfigVersion;
  const carried = unaffectedSets.flatMap(({ uuid }) => carryOver(state, uuid, version));
  const buckets = bucketsAfter(state, content) ?? appliedConfiguration(state)?.buckets;
  const reset = resetBootstrap(state, content);
  state.nextConfigVersion += 1;
  state.configVersions.set(version, { version, ...content, ...(buckets === undefined ? {} : { buckets }) });
  const touched: Touched[] = [recordSet("configVersions", String(version)), ...carried, ...reset];
  const newestFirst = [...state.configVersions.keys()].toSorted((a, b) => b - a);
  for (const old of newestFirst.slice(CONFIG_VERSIONS_MAX)) {
    state.configVersions.delete(old);
    touched.push(recordDeleted("configVersions", String(old)));
  }
  const sets = new Set(content.replicaSets.map(({ uuid }) => uuid));
  const gone = [...state.masters.keys()].filter((uuid) => !sets.has(uuid));
  for (const replicaset of gone.toSorted(byText)) {
    state.masters.delete(replicaset);
    touched.push(recordDeleted("masters", replicaset));
  }
  return done(touched, { version });
}

/**
 * Marks a new version as already applied for a replica set that it does not affect. Otherwise it would count as an
 * operator's request for the primary it names, undoing a failover or promoting a stale replica.
 */
function carryOver(state: RegistryState, replicaset: string, version: number): Touched[] {
  const primary = state.masters.get(replicaset);
  const applied = appliedConfiguration(state);
  if (primary === undefined || applied === null) return [];
  if (applied.replicaSets.some((set) => set.uuid === replicaset && set.master === primary.node)) return [];
  const followed = {
    ...(primary.version === applied.version && { version }),
    ...(primary.endedIn === applied.version && { endedIn: version }),
  };
  if (Object.keys(followed).length === 0) return [];
  state.masters.set(replicaset, { ...primary, ...followed });
  return [recordSet("masters", replicaset)];
}

/** Returns the bucket count that vshard storages will use; undefined if there are no storages. */
function bucketsAfter(state: RegistryState, config: Configuration): number | undefined {
  const storages = shardsOf(state, config);
  return storages.length === 0 ? undefined : config.shardings[0]?.bucketCount;
}

/** Replaces the staged database configuration and returns the changed records. */
function stage(state: RegistryState, desired: Configuration): Touched[] {
  const changes = changesBetween(stagedConfiguration(state), desired);
  for (const name of Object.keys(CONFIG_LIST_KEYS) as ListName[]) {
    const records = recordsOf(state, name);
    records.clear();
    for (const record of desired[name] as readonly AnyRecord[]) {
      records.set(record[CONFIG_LIST_KEYS[name]] as AnyKey, record);
    }
  }
  state.weights = desired.weights;
  return changes.map(({ what, id, op }) => ({ topic: what, op: op === "remove" ? "delete" : "set", id }));
}

export const configurationRules = {
  "config.apply": applyConfig,
  "config.move_nodes": moveNodes,
  "config.restore": restoreConfig,
  "config.clean": cleanConfig,
};
