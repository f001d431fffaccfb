import { Type, type Static } from "typebox";

import { liveReportOf, whyUnschedulable, type ClusterView } from "#shared/instances/cluster-view.ts";
import { failedPlan, type InstancePlan } from "#shared/instances/job-steps.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { EngineKind, ENGINES } from "#shared/model/engine-kinds.ts";
import { REPLICA_SET_NODES_MAX, SET_NAME } from "#shared/registry/limits.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { Count, Peer, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { ROLLBACK_SINCE, type HostsStep } from "#shared/registry/records/job.ts";
import { EncryptedLogin, type RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { parseMemorySize } from "#shared/databases/backup-policy.ts";
import { compareRanks } from "#shared/databases/ha/replica-set-view.ts";
import type { NodeLocation } from "#shared/databases/ha/replica-set-members.ts";

// Plans the creation, scaling and deletion of a named replica set: chooses hosts and builds their tasks.

/** Host tasks that start a cluster-managed database, remove one, and set a replica set's exact members. */
export const HOST_TASK = "databases.host";
export const DROP_TASK = "databases.drop";
export const JOIN_TASK = "databases.join";

const Port = Type.Integer({ minimum: 1, maximum: 65_535 });

/** Parameters of the task that starts a database on a host. */
export const HostedDatabase = Type.Object({
  uuid: Uuid,
  name: Type.String({ pattern: SET_NAME }),
  engine: EngineKind,
  port: Port,
});
export type HostedDatabase = Readonly<Static<typeof HostedDatabase>>;

/** The replica set's proxy port, or null if it has none. See `ReplicaSet`. */
const SetPort = Type.Union([Port, Type.Null()]);

/** Parameters for forming a replica set from running databases. The executing agent generates new logins. */
export const JoinTaskParams = Type.Object({
  replicaset: Uuid,
  name: Type.String({ pattern: SET_NAME }),
  engine: EngineKind,
  promise: Type.Enum(["fast", "safe"]),
  /** Memory limit per replica, in bytes. Null means the engine's default. */
  memory: Type.Union([Type.Integer({ minimum: 1 }), Type.Null()]),
  port: SetPort,
  /** A uid reserved for the replica set. Defaults to the next free one. */
  uid: Type.Optional(Count),
  /** Engine options other than the memory limit. */
  cfg: Type.Optional(Type.Record(Type.String(), Type.Unknown())),
  /** Engine options from a backup. Each is added to the database's options if the engine accepts it. */
  saved_cfg: Type.Optional(Type.Record(Type.String(), Type.Unknown())),
  /** The application login, encrypted for the first node. If absent, one named after the set is generated. */
  user: Type.Optional(EncryptedLogin),
  /** The set's members. For registered nodes only the uuid is used. An empty list deletes the set. */
  nodes: Type.Array(Type.Object({ uuid: Uuid, peer: Peer, port: Port }), { maxItems: REPLICA_SET_NODES_MAX }),
});
export type JoinTaskParams = Readonly<Static<typeof JoinTaskParams>>;

/** Spec of a new replica set. `copies` holds a pregenerated uuid per replica. A null port picks a free one. */
export const SetSpec = Type.Object({
  ...Type.Omit(JoinTaskParams, ["nodes"]).properties,
  copies: Type.Array(Uuid, { minItems: 1, maxItems: REPLICA_SET_NODES_MAX }),
  /** Whether each replica must be in a different rack. By default, rack spreading is best effort. */
  apart: Type.Optional(Type.Boolean()),
});
export type SetSpec = Readonly<Static<typeof SetSpec>>;

/**
 * Port ranges for replica sets (as in Redis Enterprise) and for their nodes. They are separate because the proxy binds
 * each set's port on every host.
 */
export const SET_PORTS = { first: 10_000, last: 19_999 };
export const NODE_PORTS = { first: 20_000, last: 29_999 };
export const REPLICAS_DEFAULT = 3;
/** Timeout for starting an empty database, and for a new set to accept writes. */
const START_MS_MAX = 120_000;
/** Memory needed relative to data size, allowing for copies made while the engine forks or writes. */
export const MEMORY_FACTOR = 1.5;
const MIB = 2 ** 20;

export type Plan = Pick<InstancePlan, "steps" | "log">;

/**
 * Returns the steps that create a replica set, and a log line naming the chosen hosts.
 *
 * @param restore The step that fills the new set from a backup.
 */
export function createDatabaseSteps(
  view: ClusterView,
  { copies, apart: distinctRacks = false, ...spec }: SetSpec,
  restore?: StepSpec,
): Plan {
  const { name, engine, replicaset } = spec;
  const what = `create the database ${name}`;
  if (view.registry.shardings.size > 0 && ENGINES[engine].shards)
    return refused(
      what,
      "sharding is configured across all replica sets of this engine, so the new database would become a shard",
    );
  const used = usedPorts(view.registry);
  if (spec.port !== null && used.has(spec.port))
    return refused(what, `port ${spec.port} is in use; choose another port`);
  const port = spec.port ?? portFor(view, SET_PORTS);
  const own = portFor(view, NODE_PORTS);
  if (port === null || own === null || own === port) return refused(what, "no port is free");
  const found = hostsFor(view, { ...spec, count: copies.length });
  if ("reasons" in found) return refused(what, found.reasons.join("; "));
  const racks = new Set(found.hosts.map((host) => host.rack_id)).size;
  if (distinctRacks && racks < copies.length)
    return refused(
      what,
      `the replicas need ${copies.length} different racks, but the eligible hosts span only ${racks}; add hosts in other racks or request fewer replicas`,
    );
  const nodes = found.hosts.map(({ peer }, i) => ({ uuid: copies[i] ?? "", peer, port: own }));
  const steps: StepSpec[] = [
    hostStep({ name, engine }, nodes),
    joinStep({ ...spec, port, nodes }, nodes[0]?.peer ?? ""),
    { do: "answer", result: { replicaset, name } },
    ...(restore === undefined ? [] : [restore]),
  ];
  if (view.registry.level >= ROLLBACK_SINCE) {
    const abandon = {
      type: "replicaset.abandon",
      uuid: replicaset,
      nodes: copies,
      from_backup: restore !== undefined,
    } as const;
    // Retain the data on rollback: an application may have written to the new database before its restore failed.
    const drop = dropStep(nodes, { keeps: abandon.from_backup });
    steps.push({ do: "commands", commands: [abandon], only: "rollback" }, { ...drop, only: "rollback" });
  }
  return {
    steps,
    log: [`placing replicas of ${name} on ${found.hosts.map((host) => host.name).join(", ")}`],
  };
}

export interface PlacedSet {
  readonly set: ReplicaSet;
  readonly places: ReadonlyMap<string, NodeLocation>;
}

/** Plans scaling to `count` replicas. The primary stays; those on lost or out-of-service hosts go first. */
export function scaleSteps(
  view: ClusterView,
  { set, places }: PlacedSet,
  {
    count,
    uuids,
    lost = [],
  }: { readonly count: number; readonly uuids: readonly string[]; readonly lost?: readonly string[] },
): Plan {
  const { registry } = view;
  const { uuid: replicaset } = set;
  const promise = set.promise ?? ("fast" as const);
  const nodes = set.nodes.flatMap(({ uuid }) => {
    const node = registry.nodes.get(uuid);
    return node === undefined ? [] : [{ uuid, node, place: places.get(uuid) }];
  });
  const [first] = nodes;
  const name = set.name ?? first?.node.name ?? replicaset;
  const engine = nodes.flatMap(({ place }) => place?.engine ?? [])[0];
  const what = `scale the database ${name}`;
  if (engine === undefined) return refused(what, "no host runs the database");
  const primary = registry.masters.get(replicaset)?.node ?? set.master;
  const rankOf = ({ uuid, place }: (typeof nodes)[number]): number => {
    if (uuid === primary) return 0;
    const host = registry.members.get(place?.peer ?? "");
    return host === undefined || whyUnschedulable(view, host) !== null ? 2 : 1;
  };
  const retained = nodes
    .filter(({ uuid }) => !lost.includes(uuid))
    .toSorted((a, b) => rankOf(a) - rankOf(b))
    .slice(0, count);
  const gone = nodes.filter((one) => !retained.includes(one));
  const ports = new Set(nodes.map(({ node }) => portOf(node)));
  const [same = 0] = ports;
  const own = ports.size === 1 ? same : portFor(view, NODE_PORTS);
  if (own === null) return refused(what, "no port is free");
  const memory = parseMemorySize(first?.node.cfg[ENGINES[engine].memory.option]) || null;
  const spec = { replicaset, name, engine, promise, memory, port: set.port ?? null };
  const found = hostsFor(view, {
    ...spec,
    count: count - retained.length,
    without: new Set(retained.flatMap(({ place }) => place?.peer ?? [])),
  });
  if ("reasons" in found) return refused(what, found.reasons.join("; "));
  const added = found.hosts.map(({ peer }, i) => ({ uuid: uuids[i] ?? "", peer, port: own }));
  const stay = retained.map(({ uuid, place }) => ({ uuid, peer: place?.peer ?? "-", port: own }));
  const [at] = [...stay, ...added].filter(({ peer }) => liveReportOf(view, peer) !== null);
  if (at === undefined) return refused(what, "none of the database's hosts is responding");
  const left = gone.filter(({ place }) => liveReportOf(view, place?.peer ?? "") !== null);
  return {
    steps: [
      ...(added.length === 0 ? [] : [hostStep({ name, engine }, added)]),
      joinStep({ ...spec, nodes: [...stay, ...added] }, at.peer),
      ...(left.length === 0
        ? []
        : [dropStep(left.map(({ uuid, place }) => ({ uuid, peer: place?.peer ?? "" })))]),
    ],
    log: [
      ...found.hosts.map((host) => `adding a replica of ${name} on ${host.name}`),
      ...gone.map(({ node }) => `removing the replica of ${name} from ${node.hostname}`),
    ],
  };
}

export function deleteDatabaseSteps(view: ClusterView, { set, places }: PlacedSet): Plan {
  const nodes = set.nodes.flatMap(({ uuid }) => {
    const place = places.get(uuid);
    return place === undefined || liveReportOf(view, place.peer) === null ? [] : [{ uuid, ...place }];
  });
  const [first] = nodes;
  const name = set.name ?? set.uuid;
  if (first === undefined)
    return refused(`delete the database ${name}`, "none of the database's hosts is responding");
  const of = { replicaset: set.uuid, name, engine: first.engine, promise: "fast" } as const;
  const none = { ...of, memory: null, port: null, nodes: [] };
  const keeps = hasFinalBackupFailed(view.registry, set);
  return {
    steps: [joinStep(none, first.peer), dropStep(nodes, keeps ? { keeps } : {})],
    log: keeps ? ["The final backup has failed, so the replicas' files are kept."] : [],
  };
}

/**
 * Detects a failed final backup, after which the Redis Enterprise API still deletes the database. That step is lenient,
 * and its result is `[null]` on failure.
 */
function hasFinalBackupFailed(registry: Readonly<RegistryState>, { uuid }: ReplicaSet): boolean {
  return liveJobs(registry)
    .flatMap(({ ops }) => ops)
    .some(
      ({ params, result }) => params["replicaset"] === uuid && Array.isArray(result) && result[0] === null,
    );
}

function hostStep(
  { name, engine }: Pick<HostedDatabase, "name" | "engine">,
  nodes: JoinTaskParams["nodes"],
): StepSpec {
  const tasks = nodes.map(({ uuid, peer, port }) => ({ peer, params: { uuid, name, engine, port } }));
  return { do: "hosts", work: HOST_TASK, timeout_ms: START_MS_MAX, tasks };
}

function joinStep(set: JoinTaskParams, peer: MemberId): StepSpec {
  return { do: "hosts", work: JOIN_TASK, timeout_ms: START_MS_MAX, tasks: [{ peer, params: { ...set } }] };
}

/** Builds the step that removes databases. It may fail: a lost host removes its own when it returns. */
function dropStep(
  nodes: readonly { readonly uuid: string; readonly peer: MemberId }[],
  options: { readonly keeps?: boolean } = {},
): Extract<StepSpec, { do: "hosts" }> {
  const tasks = nodes.map(({ uuid, peer }) => ({ peer, params: { uuid, ...options } }));
  return { do: "hosts", work: DROP_TASK, timeout_ms: START_MS_MAX, tasks, lenient: true };
}

export function refused(what: string, reason: string): Plan {
  return failedPlan({ kind: "change_refused", facts: { what, reason } });
}

interface PlacementRequest extends Omit<JoinTaskParams, "nodes"> {
  readonly count: number;
  readonly without?: ReadonlySet<MemberId>;
}

/** Chooses hosts for `count` replicas or, if too few qualify, returns each host's reason. */
function hostsFor(
  view: ClusterView,
  { count, without = new Set(), ...set }: PlacementRequest,
): { readonly hosts: readonly Member[] } | { readonly reasons: readonly string[] } {
  const others = membersByUid(view.registry).filter(({ peer }) => !without.has(peer));
  const checkedHosts = others.map((host) => ({ host, reason: whyHostIneligible(view, host, set) }));
  const fit = checkedHosts.flatMap(({ host, reason }) => (reason === null ? [host] : []));
  if (fit.length >= count) return { hosts: spread(view, fit, count, [...without]) };
  const why = checkedHosts.flatMap(({ host, reason }) => (reason === null ? [] : [`${host.name} ${reason}`]));
  const more = without.size === 0 ? "" : " more";
  return {
    reasons: [`too few hosts can run a replica (${count}${more} needed, ${fit.length} eligible)`, ...why],
  };
}

/** Returns why a host cannot take a replica, phrased to follow its name, or null if it can. */
function whyHostIneligible(
  view: ClusterView,
  host: Member,
  { engine, name, memory }: Omit<JoinTaskParams, "nodes">,
): string | null {
  const unfit = whyUnschedulable(view, host);
  if (unfit !== null) return unfit;
  const report = liveReportOf(view, host.peer);
  if (report?.engines?.includes(engine) !== true)
    return `does not have ${engine} (install ${ENGINES[engine].package})`;
  if (host.engines?.some((one) => one.name === name) === true) return `already has a database named ${name}`;
  const free = report.facts.live.memory_free;
  if (memory === null) return null;
  if (free < memory * MEMORY_FACTOR)
    return `has too little memory: ${Math.floor(free / MIB)} MiB free, ${Math.ceil((memory * MEMORY_FACTOR) / MIB)} MiB needed`;
  return whyOverbooked(view, host.peer, memory);
}

/**
 * Returns why a host cannot reserve `more` bytes, phrased to follow its name, or null. Compares memory limits, since
 * databases grow into them only later.
 */
export function whyOverbooked(view: ClusterView, peer: MemberId, more: number): string | null {
  const { registry } = view;
  const limits = (registry.members.get(peer)?.engines ?? []).map(({ uuid, engine }) => {
    const node = registry.nodes.get(uuid);
    return node === undefined ? 0 : (memoryOf(node.cfg, engine) ?? 0);
  });
  const pending = unfinishedTasks(registry, [JOIN_TASK]).map(({ params }) => {
    const { memory, nodes } = params as JoinTaskParams;
    return nodes.some((node) => node.peer === peer && !registry.nodes.has(node.uuid)) ? (memory ?? 0) : 0;
  });
  const reserved = [...limits, ...pending].reduce((sum, bytes) => sum + bytes, 0);
  const total = liveReportOf(view, peer)?.facts.static.memory_total ?? Infinity;
  return reserved > 0 && reserved + more > total
    ? `has too little memory: its databases already reserve ${Math.ceil(reserved / MIB)} of ${Math.floor(total / MIB)} MiB`
    : null;
}

/** Returns a database's memory limit in bytes under these engine options, or null if unlimited. */
export function memoryOf(cfg: RegisteredNode["cfg"], engine: EngineKind): number | null {
  const { option, defaultBytes } = ENGINES[engine].memory;
  return parseMemorySize(cfg[option]) || defaultBytes;
}

/** Picks hosts, preferring unused racks, then the fewest databases, then the most free memory. */
function spread(
  view: ClusterView,
  hosts: readonly Member[],
  count: number,
  taken: readonly MemberId[],
): readonly Member[] {
  const chosen: Member[] = [];
  const before = taken.flatMap((peer) => view.registry.members.get(peer) ?? []);
  // Databases that are about to start.
  const pending = unfinishedTasks(view.registry, [HOST_TASK]).map(({ peer }) => peer);
  const scoreOf = (host: Member): readonly number[] => [
    [...before, ...chosen].filter((one) => (one.rack_id ?? one.peer) === (host.rack_id ?? host.peer)).length,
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

export function usedPorts(registry: Readonly<RegistryState>): ReadonlySet<number> {
  const used = new Set<number>();
  for (const node of registry.nodes.values()) used.add(portOf(node));
  for (const { port, readPort } of registry.replicaSets.values())
    for (const one of [port, readPort]) if (one !== undefined) used.add(one);
  // Include the ports of databases that are still being created.
  for (const { params } of unfinishedTasks(registry, [HOST_TASK, JOIN_TASK]))
    used.add(Number(params["port"]));
  return used;
}

function unfinishedTasks(
  registry: Readonly<RegistryState>,
  taskNames: readonly string[],
): HostsStep["tasks"] {
  const steps = liveJobs(registry).flatMap(({ ops }) => ops.flatMap((op) => op.steps));
  return steps.flatMap((step) => (step.do === "hosts" && taskNames.includes(step.work) ? step.tasks : []));
}

interface PortRange {
  readonly first: number;
  readonly last: number;
}

/** Returns the first port that is neither allocated nor used by another program on any host. */
export function portFor(view: ClusterView, range: PortRange): number | null {
  const { registry } = view;
  const taken = [...registry.members.keys()].flatMap((peer) => liveReportOf(view, peer)?.takenPorts ?? []);
  const [port = null] = freePorts(new Set([...usedPorts(registry), ...taken]), range);
  return port;
}

export function* freePorts(used: ReadonlySet<number>, { first, last }: PortRange): Generator<number> {
  for (let port = first; port <= last; port += 1) if (!used.has(port)) yield port;
}

export function portOf({ uri }: Pick<RegisteredNode, "uri">): number {
  return Number(uri.slice(uri.lastIndexOf(":") + 1));
}
