import { liveReportOf, whyUnschedulable, type ClusterView } from "#shared/instances/cluster-view.ts";
import { warningLine } from "#shared/lib/log-warnings.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { parseMemorySize } from "#shared/model/memory-size.ts";
import { ENGINE_LOGIC } from "#shared/databases/engines/engine-logic.ts";
import { compareRanks } from "#shared/databases/ha/replica-set-view.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { versionCheck } from "./engine-versions.ts";
import {
  HOST_TASK,
  JOIN_TASK,
  pendingReplicasOn,
  unfinishedTasks,
  type JoinTaskParams,
} from "./provisioning-tasks.ts";
import { databaseOf, databaseOfReplica, databases, nodeOf } from "#shared/registry/queries/databases.ts";
import { diskOf, storageFieldsIn, type StorageFields } from "#shared/model/storage-fields.ts";
import { diskShortage } from "./disk-reservations.ts";
import {
  requirementsOfExisting,
  requirementsOfNew,
  whyNotEqual,
  whyNotMatching,
} from "./matching-installations.ts";

/** Memory needed relative to the size of data in memory, allowing for copies made while the engine forks or writes. */
const MEMORY_FACTOR = 1.5;
const MIB = 2 ** 20;

interface PlacementRequest extends Omit<JoinTaskParams, "nodes"> {
  readonly count: number;
  readonly without?: ReadonlySet<MemberId>;
}

/** A database's memory limit on one host, in bytes. `from` is 0 for a new replica. */
interface Growth {
  readonly name: string;
  readonly engine: EngineKind;
  readonly from: number;
  readonly to: number;
}

interface Placement {
  readonly hosts: readonly Member[];
  /** What a new database records of its hosts' installations. */
  readonly recorded: Pick<StorageFields, "version" | "collation">;
  /** Lines for the job's log. */
  readonly warnings: readonly string[];
}

/** Chooses hosts for `count` replicas or, if too few qualify, returns each host's reason. */
export function hostsFor(
  view: ClusterView,
  { count, without = new Set(), ...set }: PlacementRequest,
): Placement | { readonly reasons: readonly string[] } {
  const others = membersByUid(view.registry).filter(({ peer }) => !without.has(peer));
  const reasons = new Map(others.map((host) => [host, whyHostIneligible(view, host, set)]));
  const eligible = others.filter((host) => reasons.get(host) === null).map(({ peer }) => peer);
  const { whyWrongVersion, recorded } = softwareCheck(view, set, { existing: [...without], eligible, count });
  const checkedHosts = others.map((host) => ({
    host,
    reason: reasons.get(host) ?? whyWrongVersion(host.peer),
  }));
  const fit = checkedHosts.flatMap(({ host, reason }) => (reason === null ? [host] : []));
  if (fit.length >= count) {
    const growth = { ...set, from: 0, to: set.memory ?? 0 };
    const warnings = new Map(fit.map((host) => [host, bufferWarning(view, host.peer, growth)]));
    const hosts = spread(view, fit, count, [...without], (host) => warnings.get(host) !== null);
    return { hosts, recorded, warnings: hosts.flatMap((host) => warnings.get(host) ?? []) };
  }
  const why = checkedHosts.flatMap(({ host, reason }) => (reason === null ? [] : [`${host.name} ${reason}`]));
  const more = without.size === 0 ? "" : " more";
  return {
    reasons: [`too few hosts can run a replica (${count}${more} needed, ${fit.length} eligible)`, ...why],
  };
}

/** Decides which software a replica's host must have. */
function softwareCheck(
  view: ClusterView,
  set: Omit<PlacementRequest, "count">,
  hosts: Parameters<typeof versionCheck>[2] & { readonly count: number },
): Pick<Placement, "recorded"> & { readonly whyWrongVersion: (peer: MemberId) => string | null } {
  const { engine, version } = set;
  const { existing, eligible, count } = hosts;
  if (ENGINES[engine].hasStorageFields && version !== undefined && existing.length > 0) {
    const needed = requirementsOfExisting(view, existing, { ...set, version });
    return { recorded: {}, whyWrongVersion: (peer) => whyNotMatching(view, peer, needed) };
  }
  const needed = requirementsOfNew(view, eligible, count, set);
  if (needed === null) return { recorded: {}, whyWrongVersion: versionCheck(view, engine, hosts) };
  // Restored data keeps the collation that it was indexed with, so that status reports a difference.
  const recorded = storageFieldsIn({ version: needed.version, collation: set.collation ?? needed.collation });
  return { recorded, whyWrongVersion: (peer) => whyNotEqual(view, peer, needed) };
}

/** Returns why a host cannot take a replica, phrased to follow its name, or null if it can. */
function whyHostIneligible(
  view: ClusterView,
  host: Member,
  set: Omit<PlacementRequest, "count">,
): string | null {
  const { engine, name, version } = set;
  const unfit = whyUnschedulable(view, host);
  if (unfit !== null) return unfit;
  const report = liveReportOf(view, host.peer);
  if (report?.engines?.includes(engine) !== true)
    return `does not have ${engine} (install ${ENGINES[engine].package}${version === undefined ? "" : `-${version}`})`;
  if (ENGINES[engine].hasStorageFields && report.installations?.[engine] === undefined)
    return `has not inspected its ${engine} yet`;
  const namesake = host.engines?.find((one) => one.name === name);
  // The replica of a renamed database keeps its former name on its host, which must not block that name.
  if (
    namesake !== undefined &&
    (databaseOfReplica(view.registry, namesake.uuid)?.record.name ?? name) === name
  )
    return `already has a database named ${name}`;
  const memory = reservedMemoryOf(set);
  const shortage = memory === null ? null : memoryShortage(view, host.peer, engine, memory);
  if (shortage !== null) return `has too little memory: ${shortage}`;
  const lack = diskShortage(view, host.peer, diskOf(engine, set));
  return lack === null ? null : `has too little disk space: ${lack}`;
}

/** Returns the memory that placement counts for a requested limit. A cache of files fills up to its default too. */
export function reservedMemoryOf({
  engine,
  memory,
}: Pick<JoinTaskParams, "engine" | "memory">): number | null {
  return memory ?? (ENGINES[engine].hasStorageFields ? ENGINES[engine].memory.defaultBytes : null);
}

/** Describes what a host lacks for `more` bytes of memory limit and for `buffers` outside it, or returns null. */
export function memoryShortage(
  view: ClusterView,
  peer: MemberId,
  engine: EngineKind,
  more: number,
  buffers = 0,
): string | null {
  const free = liveReportOf(view, peer)?.facts.live.memory_free ?? 0;
  const needed = more * (ENGINES[engine].hasStorageFields ? 1 : MEMORY_FACTOR) + buffers;
  return free < needed
    ? `${Math.floor(free / MIB)} MiB free, ${Math.ceil(needed / MIB)} MiB needed`
    : whyOverbooked(view, peer, more + buffers);
}

/**
 * Warns if a host has no memory left for a primary's replica buffer, which is outside the limit. That refuses no host,
 * because the buffer fills only while a replica syncs or lags.
 */
export function bufferWarning(
  view: ClusterView,
  peer: MemberId,
  { name, engine, from, to }: Growth,
): string | null {
  const { replicaBufferBytes } = ENGINE_LOGIC[engine];
  const buffers = replicaBufferBytes(to) - replicaBufferBytes(from);
  const shortage = buffers > 0 ? memoryShortage(view, peer, engine, to - from, buffers) : null;
  if (shortage === null) return null;
  return warningLine(
    `${nameOf(view.registry, peer)} has memory for ${name}, but not for its replica buffer (${shortage}), so it can run out while a replica syncs under heavy writes; add memory, or lower the database's limit`,
  );
}

/** Returns why a host cannot reserve `more` bytes, or null. Compares memory limits, since databases grow into them only later. */
function whyOverbooked(view: ClusterView, peer: MemberId, more: number): string | null {
  const { registry } = view;
  const limits = (registry.members.get(peer)?.engines ?? []).map(({ uuid, engine }) => {
    const node = nodeOf(registry, uuid);
    return node === undefined ? 0 : (memoryOf(node.cfg, engine) ?? 0);
  });
  const pending = pendingReplicasOn(registry, peer).map((set) => reservedMemoryOf(set) ?? 0);
  const reserved = [...limits, ...pending].reduce((sum, bytes) => sum + bytes, 0);
  const total = liveReportOf(view, peer)?.facts.static.memory_total ?? Infinity;
  return reserved > 0 && reserved + more > total
    ? `its databases already reserve ${Math.ceil(reserved / MIB)} of ${Math.floor(total / MIB)} MiB`
    : null;
}

/** Returns a database's memory limit in bytes under these engine options, or null if unlimited. */
export function memoryOf(cfg: RegisteredNode["cfg"], engine: EngineKind): number | null {
  const { option, defaultBytes } = ENGINES[engine].memory;
  return parseMemorySize(cfg[option]) || defaultBytes;
}

/** Returns the name of a new replica's directory and unit: the database's, with a number if the host uses that. */
export function replicaNameOn(host: Member | undefined, name: string): string {
  const taken = new Set(host?.engines?.map((one) => one.name));
  let candidate = name;
  for (let number = 2; taken.has(candidate); number += 1) candidate = `${name.slice(0, 58)}.${number}`;
  return candidate;
}

/** Orders hosts by their number of primaries, including those of databases that are being created. */
export function byFewestPrimaries(
  registry: Readonly<RegistryState>,
  hosts: readonly Member[],
): readonly Member[] {
  const locations = nodeLocationsOf(registry);
  const existing = databases(registry).map(({ lastPrimary }) => locations.get(lastPrimary)?.peer);
  const pending = unfinishedTasks(registry, [JOIN_TASK])
    .filter(({ params }) => databaseOf(registry, String(params["replicaset"]))?.isApplied !== true)
    .map(({ peer }) => peer);
  const countOf = ({ peer }: Member): number =>
    [...existing, ...pending].filter((one) => one === peer).length;
  return hosts.toSorted((a, b) => countOf(a) - countOf(b));
}

/** Picks hosts, preferring unused racks, then memory for the replica buffer, then the fewest databases, then the most free memory. */
function spread(
  view: ClusterView,
  hosts: readonly Member[],
  count: number,
  taken: readonly MemberId[],
  isTight: (host: Member) => boolean,
): readonly Member[] {
  const chosen: Member[] = [];
  const before = taken.flatMap((peer) => view.registry.members.get(peer) ?? []);
  // Databases that are about to start.
  const pending = unfinishedTasks(view.registry, [HOST_TASK]).map(({ peer }) => peer);
  const scoreOf = (host: Member): readonly number[] => [
    [...before, ...chosen].filter((one) => (one.rack_id ?? one.peer) === (host.rack_id ?? host.peer)).length,
    Number(isTight(host)),
    (host.engines?.length ?? 0) + pending.filter((peer) => peer === host.peer).length,
    -(liveReportOf(view, host.peer)?.facts.live.memory_free ?? 0),
    host.uid,
  ];
  while (chosen.length < count) {
    const left = hosts.filter((host) => !chosen.includes(host));
    const [best] = left
      .map((host) => ({ host, score: scoreOf(host) }))
      .sort((a, b) => compareRanks(a.score, b.score));
    if (best === undefined) break;
    chosen.push(best.host);
  }
  return chosen;
}
