import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { formatBytes, formatNameList } from "#shared/lib/human-readable-format.ts";
import { ENGINES, traitsOf, type EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import { identifiedBy, requestedLoss, sideEffectLoss, type Loss } from "#shared/model/data-loss-warning.ts";
import { appliedConfiguration, appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { isManaged } from "#shared/registry/queries/managed-replica-sets.ts";
import type { ConfigVersion, Configuration } from "#shared/registry/records/database-config.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { cfgAfter, CHANGE_TASK, type SetChange } from "#shared/databases/plans/update-replica-set.ts";
import { JOIN_TASK, type JoinTaskParams } from "#shared/databases/plans/provisioning-tasks.ts";
import { memoryOf } from "#shared/databases/plans/replica-placement.ts";
import {
  BACKUP_TASK,
  REINITIALIZE_TASK,
  RESTORE_TASK,
} from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { hasNoHost, type NodeLocation } from "#shared/databases/ha/set-replicas.ts";
import { UPGRADE_TASK, type ReplicaUpgradeParams } from "#shared/databases/plans/upgrade-engine.ts";
import {
  rewindBucketLosses,
  setBucketLosses,
  topologyBucketLosses,
} from "#shared/databases/sharding/bucket-losses.ts";
import { shardingFieldsIn } from "#shared/model/sharding.ts";
import { isLoading } from "./ha/readiness.ts";
import { databaseOf, hostnameOfNode, nodeOf } from "#shared/registry/queries/databases.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import type { LogTarget } from "#shared/model/log-archive.ts";

/** The state of the databases before a proposed change. */
export interface DatabaseFacts {
  readonly registry: Readonly<RegistryState>;
  readonly places: ReadonlyMap<string, NodeLocation>;
  /** Returns a node's reported status, or undefined if its host is unresponsive. */
  readonly statusOf: (node: string) => EngineStatus | undefined;
  /** Whether a node still accepts a login's replaced password. */
  readonly isInGrace: (node: string, login: string) => boolean;
}

/** The facts about databases that the registry lacks, or holds encrypted. */
export type DatabaseReports = Pick<DatabaseFacts, "statusOf" | "isInGrace">;

type Params = Readonly<Record<string, unknown>>;

/** Returns the data or availability losses that a planned job's tasks would cause. */
export function taskLosses(
  facts: DatabaseFacts,
  steps: readonly Extract<StepSpec, { do: "hosts" }>[],
): Loss[] {
  const hasBackup = steps.some(({ work }) => work === BACKUP_TASK);
  const byTask: Readonly<Record<string, (params: Params) => Loss[]>> = {
    [JOIN_TASK]: (params) => replicaLosses(facts, params as JoinTaskParams, hasBackup),
    [CHANGE_TASK]: (params) => changeLosses(facts, params as SetChange),
    [UPGRADE_TASK]: (params) => upgradeLosses(facts, params as ReplicaUpgradeParams),
    [RESTORE_TASK]: (params) => restoreLosses(facts, params),
    [REINITIALIZE_TASK]: (params) => rebuildLosses(facts, params),
  };
  return steps.flatMap(({ work, tasks }) => tasks.flatMap(({ params }) => byTask[work]?.(params) ?? []));
}

export function versionLosses(facts: DatabaseFacts, next: ConfigVersion): Loss[] {
  const { replicaSets = [], buckets = next.buckets } = appliedConfiguration(facts.registry) ?? {};
  const resharding = `The bucket count changes from ${buckets} to ${next.buckets}: the sharded data is abandoned on all storage replica sets.`;
  return [
    ...replicaSets.flatMap((set) => removalLosses(facts, set, next)),
    ...next.replicaSets.flatMap((set) => memoryLosses(facts, set, next.nodes)),
    ...next.replicaSets.flatMap((set) => bypassLosses(facts, set, set.promise)),
    ...topologyBucketLosses(facts, next),
    ...(buckets === next.buckets ? [] : [requestedLoss("data", resharding)]),
  ];
}

/** Returns what a replica set without a primary loses when the operator forces a promotion. */
export function promotionLosses(facts: DatabaseFacts, set: ReplicaSet): Loss[] {
  const text = `Database ${nameOf(set)} continues with the data on ${hostsOf(facts, [{ uuid: set.master }])}. Writes that this replica lacks are lost.`;
  return [requestedLoss("data", text), ...rewindBucketLosses(facts, set)];
}

export function hostRemovalLosses(facts: DatabaseFacts, peer: string): Loss[] {
  return (appliedConfiguration(facts.registry)?.replicaSets ?? []).flatMap((set) => {
    const here = set.nodes.filter(({ uuid }) => facts.places.get(uuid)?.peer === peer);
    if (here.length === 0) return [];
    const which =
      here.length === set.nodes.length
        ? "its only replica"
        : `${here.length} of its ${set.nodes.length} replicas`;
    const text = `Database ${nameOf(set)} loses ${which}. The files stay on ${hostsOf(facts, here)}.`;
    const stranded = here.length === set.nodes.length ? setBucketLosses(facts, set.uuid, null) : [];
    // A lost host must stay removable in every API, also in those without force.
    return [requestedLoss("data", text), ...stranded.map((loss) => ({ ...loss, needs_force: false }))];
  });
}

/** The bytes that count against an engine's memory limit. */
export function memoryInUse({ counts, dataBytes = 0 }: EngineReport): number {
  return counts?.memory ?? dataBytes;
}

function removalLosses(facts: DatabaseFacts, set: ReplicaSet, next: Configuration): Loss[] {
  const after = next.replicaSets.find(({ uuid }) => uuid === set.uuid);
  const gone = without(set.nodes, after?.nodes ?? []);
  const hosts = hostsOf(facts, gone);
  if (gone.length === 0) return [];
  const name = nameOf(set);
  if (gone.length < set.nodes.length)
    return [requestedLoss("data", `Database ${name} loses its replica on ${hosts}. The files stay there.`)];
  if (isManaged(set))
    return [sideEffectLoss(`Database ${name} is removed without a backup. Its files stay on ${hosts}.`)];
  const text = `Replica set ${name} is dissolved. Its databases keep their data on ${hosts}.`;
  return [requestedLoss("writes", text)];
}

/** A limit below the memory in use makes Redis evict keys or refuse writes, and keeps Tarantool from loading its data. */
function memoryLosses(facts: DatabaseFacts, set: ReplicaSet, nodes: readonly RegisteredNode[]): Loss[] {
  const applied = appliedConfiguration(facts.registry)?.nodes ?? [];
  const lowered = set.nodes.flatMap(({ uuid }) => {
    const engine = facts.places.get(uuid)?.engine;
    // Data on disk need not fit in memory.
    if (engine === undefined || ENGINES[engine].hasStorageFields) return [];
    const limit = limitOf(nodes, uuid, engine);
    return limit < limitOf(applied, uuid, engine) ? [limit] : [];
  });
  if (lowered.length === 0) return [];
  const limit = Math.min(...lowered);
  const reports = set.nodes
    .flatMap(({ uuid }) => facts.statusOf(uuid)?.report ?? [])
    .filter((one) => !isLoading(one));
  if (reports.length === 0 && isManaged(set))
    return [
      sideEffectLoss(
        `Database ${nameOf(set)} is not responding, so muster cannot check that its data fits in ${formatBytes(limit)}.`,
      ),
    ];
  const used = Math.max(0, ...reports.filter(({ counts }) => counts?.keys !== 0).map(memoryInUse));
  const text = `Database ${nameOf(set)} uses ${formatBytes(used)} of memory. With a limit of ${formatBytes(limit)} it evicts data or refuses writes.`;
  return used > limit ? [identifiedBy(sideEffectLoss(text), "memory", set.uuid, limit)] : [];
}

/** A running database that becomes `safe` would still acknowledge unconfirmed writes of users that muster does not manage. */
function bypassLosses(
  { registry, statusOf }: DatabaseFacts,
  set: ReplicaSet,
  durability: SetChange["promise"],
): Loss[] {
  const before = appliedConfiguration(registry)?.replicaSets.find(({ uuid }) => uuid === set.uuid);
  if (durability !== "safe" || before === undefined || before.promise === "safe") return [];
  // Skip Redis servers with TLS, for which the `safe` durability mode never takes effect.
  const reports = set.nodes.flatMap(({ uuid }) => statusOf(uuid)?.report ?? []).filter(({ tls }) => !tls);
  const users = new Set(reports.flatMap(({ otherWriters = [] }) => otherWriters));
  const text = `Clients logged in as ${formatNameList([...users])} can bypass the proxy port of database ${nameOf(set)}, so a failover can lose their writes. Connect applications with the database's credentials, and make other users read-only.`;
  return users.size > 0 ? [sideEffectLoss(text)] : [];
}

function limitOf(nodes: readonly RegisteredNode[], node: string, engine: EngineKind): number {
  const options = Object.entries(nodes.find(({ uuid }) => uuid === node)?.cfg ?? {});
  // Redis accepts option names in any letter case.
  const cfg = Object.fromEntries(options.map(([name, value]) => [name.toLowerCase(), value]));
  return memoryOf(cfg, engine) ?? Infinity;
}

/** Returns the losses from changing a database. */
function changeLosses(facts: DatabaseFacts, change: SetChange): Loss[] {
  const database = databaseOf(facts.registry, change.replicaset);
  if (database === undefined) return [];
  const set = database.record;
  const nodes = database.replicas.flatMap((node) => {
    const location = facts.places.get(node.uuid);
    return location ? { ...node, cfg: cfgAfter(node.cfg, change, location.engine) } : [];
  });
  const outdated = [
    ...(["name", "port"] as const).filter(
      (key) => set[key] !== undefined && (change[key] ?? set[key]) !== set[key],
    ),
    ...(set.readPort !== undefined && change.read_port !== undefined && change.read_port !== set.readPort
      ? ["read port"]
      : []),
    ...((change.new_password ?? change.user) ? ["password"] : []),
  ];
  const text = `Applications that use the former ${outdated.join(" or ")} of database ${nameOf(set)} can no longer connect.`;
  return [
    ...memoryLosses(facts, set, nodes),
    ...setBucketLosses(facts, set.uuid, { ...set, ...shardingFieldsIn(change) }),
    ...bypassLosses(facts, set, change.promise ?? set.promise),
    ...(outdated.length > 0 ? [requestedLoss("writes", text)] : []),
    ...accessLosses(facts, set, change),
  ];
}

function accessLosses(
  { isInGrace, places }: DatabaseFacts,
  set: ReplicaSet,
  { login, tls, cutover }: SetChange,
): Loss[] {
  const database = `database ${nameOf(set)}`;
  if (cutover?.force === true)
    return [
      requestedLoss("data", `Writes that ${database} has not yet received from ${set.source} are lost.`),
    ];
  const isRelayed = traitsOf(places.get(set.master)?.engine)?.relayedTls;
  const texts = [
    login?.action === "rotate" &&
      isInGrace(set.master, login.name) &&
      `The grace period of the last rotation ends now: clients of ${database} that still use the password that ${login.name} had before it can no longer connect.`,
    login?.action === "remove" && `Clients of ${database} that log in as ${login.name} are disconnected.`,
    login?.action === "rotate" &&
      (login.grace_ms ?? 0) === 0 &&
      `Clients of ${database} that use the former password of ${login.name} can no longer connect.`,
    tls === "required" && set.tls !== tls && `Clients of ${database} without TLS can no longer connect.`,
    tls === "off" && set.tls !== undefined && `Clients of ${database} that use TLS can no longer connect.`,
    tls === "optional" &&
      set.tls === undefined &&
      !isRelayed &&
      `Clients of ${database} reconnect, and must use its port.`,
  ];
  return texts.flatMap((text) => (text === false ? [] : requestedLoss("writes", text)));
}

function replicaLosses(
  facts: DatabaseFacts,
  { replicaset, nodes }: JoinTaskParams,
  hasBackup: boolean,
): Loss[] {
  const database = databaseOf(facts.registry, replicaset);
  if (database === undefined) return [];
  const set = database.record;
  const gone = without(set.nodes, nodes);
  const files = isManaged(set)
    ? "with its files"
    : "but the files of replicas declared in host settings are kept";
  if (nodes.length === 0) {
    const backup = hasBackup ? "A final backup is kept." : "No final backup is taken.";
    const text = `Database ${nameOf(set)}${sizeOf(facts, set)} is deleted on ${hostsOf(facts, gone)}, ${files}. ${backup}`;
    return [
      identifiedBy(requestedLoss("data", text), "deletion", set.uuid, hasBackup),
      ...setBucketLosses(facts, set.uuid, null),
    ];
  }
  // A restore gives such a set new replicas, and deletes no file.
  if (hasNoHost(set, facts.places)) return [];
  const text = `The replica of database ${nameOf(set)} on ${hostsOf(facts, gone)} is deleted, ${files}.`;
  // Below rules level 6, scaling also publishes what is staged for the database.
  const staged = [...memoryLosses(facts, set, database.replicas), ...setBucketLosses(facts, set.uuid, set)];
  return gone.length > 0 ? [requestedLoss("data", text), ...staged] : staged;
}

function upgradeLosses(
  { registry, statusOf }: DatabaseFacts,
  { replicaset, restart, reconfigure, warning, isOutdated: hasReplacedFiles }: ReplicaUpgradeParams,
): Loss[] {
  if (warning === undefined) return [];
  const { replicas = [] } = databaseOf(registry, replicaset) ?? {};
  const isOutdated = ({ uuid }: Nodes[number]): boolean =>
    (statusOf(uuid)?.installed ?? statusOf(uuid)?.report?.pendingOptions) !== undefined;
  const restarts = restart || reconfigure === true || hasReplacedFiles === true || replicas.some(isOutdated);
  return restarts ? [requestedLoss("writes", warning)] : [];
}

function restoreLosses(facts: DatabaseFacts, { node, backup, dump, log }: Params): Loss[] {
  const set = appliedSetOf(facts.registry, String(node));
  if (set === undefined) return [];
  const { atMs } = (log ?? {}) as Partial<LogTarget>;
  const replay =
    log === undefined ? "" : ` and its log${atMs === undefined ? "" : ` up to ${isoSeconds(epochMs(atMs))}`}`;
  const text = `The data of database ${nameOf(set)}${sizeOf(facts, set)} is replaced by ${dump === undefined ? "backup " : ""}${String(backup)}${replay}, and writes stop during the restore. Each replica keeps its former files.`;
  return [
    identifiedBy(requestedLoss("data", text), "restore", set.uuid, backup),
    ...rewindBucketLosses(facts, set),
  ];
}

function rebuildLosses({ registry }: DatabaseFacts, { node, keeps }: Params): Loss[] {
  const { name = String(node), hostname = "its host" } = nodeOf(registry, String(node)) ?? {};
  const text = `Replica ${name} on ${hostname} is overwritten with the primary's data. Its former files are ${keeps === true ? "kept" : "deleted"}.`;
  return [requestedLoss("data", text)];
}

type Nodes = readonly { readonly uuid: string }[];

function without(nodes: Nodes, others: Nodes): Nodes {
  return nodes.filter(({ uuid }) => !others.some((other) => other.uuid === uuid));
}

function hostsOf({ registry }: DatabaseFacts, nodes: Nodes): string {
  return formatNameList(nodes.map(({ uuid }) => hostnameOfNode(registry, uuid)).toSorted());
}

function nameOf({ uuid, name = uuid }: ReplicaSet): string {
  return name;
}

/** Formats a database's size as ` (1200 keys, 3.0 MiB)`. Empty if no replica responds. */
function sizeOf({ statusOf }: DatabaseFacts, { master, nodes }: ReplicaSet): string {
  const [report] = [master, ...nodes.map(({ uuid }) => uuid)].flatMap((node) => statusOf(node)?.report ?? []);
  if (report === undefined) return "";
  const keys = report.counts?.keys;
  return ` (${keys === undefined ? "" : `${keys} ${keys === 1 ? "key" : "keys"}, `}${formatBytes(memoryInUse(report))})`;
}
