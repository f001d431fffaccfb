import { Type, type Static } from "typebox";

import { heardFrom, whyUnfit, type Scene } from "#shared/instances/scene.ts";
import { failing, type InstanceWork } from "#shared/instances/steps.ts";
import type { StepWish } from "#shared/jobs/wish.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { EngineKind, ENGINES } from "#shared/model/engine-kinds.ts";
import { REPLICA_SET_NODES_MAX, SET_NAME } from "#shared/registry/limits.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { Count, Peer, Uuid } from "#shared/registry/records/fields.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { ROLLBACK_SINCE, type HostsStep } from "#shared/registry/records/job.ts";
import { SealedLogin, type RegisteredNode } from "#shared/registry/records/node.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { bytesIn } from "./backups.ts";
import type { Place } from "./seats.ts";

// Plans the creation, scaling and deletion of a named replica set: chooses hosts and builds their tasks.

/** Host tasks that start a cluster-managed database, remove one, and set a replica set's exact members. */
export const HOST = "databases.host";
export const DROP = "databases.drop";
export const JOIN = "databases.join";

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

/**
 * Parameters of the task that forms a replica set from running databases. The executing agent generates a new set's
 * logins.
 */
export const WholeSet = Type.Object({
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
  /** Options from a backup. Each is added to `cfg` if the engine accepts it. */
  saved_cfg: Type.Optional(Type.Record(Type.String(), Type.Unknown())),
  /** The application login, encrypted for the first node. If absent, one named after the set is generated. */
  user: Type.Optional(SealedLogin),
  /** The set's members. For registered nodes only the uuid is used. An empty list deletes the set. */
  nodes: Type.Array(Type.Object({ uuid: Uuid, peer: Peer, port: Port }), {
    maxItems: REPLICA_SET_NODES_MAX,
  }),
});
export type WholeSet = Readonly<Static<typeof WholeSet>>;

/** Spec of a new replica set. `copies` holds a pregenerated uuid per replica. A null port picks a free one. */
export const SetWish = Type.Object({
  ...Type.Omit(WholeSet, ["nodes"]).properties,
  copies: Type.Array(Uuid, { minItems: 1, maxItems: REPLICA_SET_NODES_MAX }),
  /** Whether each replica must be in a different rack. By default, rack spreading is best effort. */
  apart: Type.Optional(Type.Boolean()),
});
export type SetWish = Readonly<Static<typeof SetWish>>;

/**
 * Port ranges for replica sets (as in Redis Enterprise) and for their nodes. They are separate because the proxy binds
 * each set's port on every host.
 */
export const SET_PORTS = { first: 10_000, last: 19_999 };
export const OWN_PORTS = { first: 20_000, last: 29_999 };
/** Timeout for starting an empty database, and for a new set to accept writes. */
const START_MS_MAX = 120_000;
/** Memory needed relative to data size, allowing for copies made while the engine forks or writes. */
export const MEMORY_FACTOR = 1.5;
const MIB = 2 ** 20;

export type Plan = Pick<InstanceWork, "steps" | "log">;

/**
 * Returns the steps that create a replica set, and a log line naming the chosen hosts.
 *
 * @param restore The step that fills the new set from a backup.
 */
export function foundSteps(
  scene: Scene,
  { copies, apart = false, ...wish }: SetWish,
  restore?: StepWish,
): Plan {
  const { name, engine, replicaset } = wish;
  const what = `make the database ${name}`;
  if (scene.registry.shardings.size > 0 && ENGINES[engine].shards)
    return refused(what, "data is spread over all sets of this engine, and it would become a part of that");
  const used = usedPorts(scene.registry);
  if (wish.port !== null && used.has(wish.port)) return refused(what, `the port ${wish.port} is in use`);
  const port = wish.port ?? portFor(scene, SET_PORTS);
  const own = portFor(scene, OWN_PORTS);
  if (port === null || own === null || own === port) return refused(what, "no port is free");
  const found = hostsFor(scene, { ...wish, count: copies.length });
  if ("reasons" in found) return refused(what, found.reasons.join("; "));
  const racks = new Set(found.hosts.map((host) => host.rack_id)).size;
  if (apart && racks < copies.length)
    return refused(
      what,
      `hosts in ${copies.length} racks are needed, and those that can take a copy are in ${racks}`,
    );
  const nodes = found.hosts.map(({ peer }, i) => ({ uuid: copies[i] ?? "", peer, port: own }));
  const steps: StepWish[] = [
    hosting({ name, engine }, nodes),
    joining({ ...wish, port, nodes }, nodes[0]?.peer ?? ""),
    { do: "answer", result: { replicaset, name } },
    ...(restore === undefined ? [] : [restore]),
  ];
  if (scene.registry.level >= ROLLBACK_SINCE) {
    const abandon = {
      type: "replicaset.abandon",
      uuid: replicaset,
      nodes: copies,
      from_backup: restore !== undefined,
    } as const;
    // An application may have written to the placeholder before the restore failed.
    const drop = dropping(nodes, { keeps: abandon.from_backup });
    steps.push({ do: "commands", commands: [abandon], only: "rollback" }, { ...drop, only: "rollback" });
  }
  return { steps, log: [`${name} gets ${found.hosts.map((host) => host.name).join(", ")}`] };
}

/** An existing replica set and the current locations of its nodes. */
export interface KnownSet {
  readonly set: ReplicaSet;
  readonly places: ReadonlyMap<string, Place>;
}

/**
 * Plans scaling a set to `count` replicas. The primary stays; replicas on lost or out-of-service hosts are removed
 * first.
 */
export function scaleSteps(
  scene: Scene,
  { set, places }: KnownSet,
  {
    count,
    uuids,
    lost = [],
  }: { readonly count: number; readonly uuids: readonly string[]; readonly lost?: readonly string[] },
): Plan {
  const { registry } = scene;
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
  if (engine === undefined) return refused(what, "no host has it");
  const master = registry.masters.get(replicaset)?.node ?? set.master;
  const rankOf = ({ uuid, place }: (typeof nodes)[number]): number => {
    if (uuid === master) return 0;
    const host = registry.members.get(place?.peer ?? "");
    return host === undefined || whyUnfit(scene, host) !== null ? 2 : 1;
  };
  const kept = nodes
    .filter(({ uuid }) => !lost.includes(uuid))
    .toSorted((a, b) => rankOf(a) - rankOf(b))
    .slice(0, count);
  const gone = nodes.filter((one) => !kept.includes(one));
  const ports = new Set(nodes.map(({ node }) => portOf(node)));
  const [same = 0] = ports;
  const own = ports.size === 1 ? same : portFor(scene, OWN_PORTS);
  if (own === null) return refused(what, "no port is free");
  const memory = bytesIn(first?.node.cfg[ENGINES[engine].memory.option]) || null;
  const wish = { replicaset, name, engine, promise, memory, port: set.port ?? null };
  const found = hostsFor(scene, {
    ...wish,
    count: count - kept.length,
    without: new Set(kept.flatMap(({ place }) => place?.peer ?? [])),
  });
  if ("reasons" in found) return refused(what, found.reasons.join("; "));
  const added = found.hosts.map(({ peer }, i) => ({ uuid: uuids[i] ?? "", peer, port: own }));
  const stay = kept.map(({ uuid, place }) => ({ uuid, peer: place?.peer ?? "-", port: own }));
  const [at] = [...stay, ...added].filter(({ peer }) => heardFrom(scene, peer) !== null);
  if (at === undefined) return refused(what, "none of its hosts answers");
  const left = gone.filter(({ place }) => heardFrom(scene, place?.peer ?? "") !== null);
  return {
    steps: [
      ...(added.length === 0 ? [] : [hosting({ name, engine }, added)]),
      joining({ ...wish, nodes: [...stay, ...added] }, at.peer),
      ...(left.length === 0
        ? []
        : [dropping(left.map(({ uuid, place }) => ({ uuid, peer: place?.peer ?? "" })))]),
    ],
    log: [
      ...found.hosts.map((host) => `${host.name} gets a copy of ${name}`),
      ...gone.map(({ node }) => `${node.hostname} gives its copy of ${name} up`),
    ],
  };
}

/** Plans the permanent deletion of a replica set. */
export function dissolveSteps(scene: Scene, { set, places }: KnownSet): Plan {
  const nodes = set.nodes.flatMap(({ uuid }) => {
    const place = places.get(uuid);
    return place === undefined || heardFrom(scene, place.peer) === null ? [] : [{ uuid, ...place }];
  });
  const [first] = nodes;
  const name = set.name ?? set.uuid;
  if (first === undefined) return refused(`delete the database ${name}`, "none of its hosts answers");
  const of = { replicaset: set.uuid, name, engine: first.engine, promise: "fast" } as const;
  const none = { ...of, memory: null, port: null, nodes: [] };
  const keeps = hasFinalBackupFailed(scene.registry, set);
  return {
    steps: [joining(none, first.peer), dropping(nodes, keeps ? { keeps } : {})],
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

function hosting(
  { name, engine }: Pick<HostedDatabase, "name" | "engine">,
  nodes: WholeSet["nodes"],
): StepWish {
  const tasks = nodes.map(({ uuid, peer, port }) => ({ peer, params: { uuid, name, engine, port } }));
  return { do: "hosts", work: HOST, timeout_ms: START_MS_MAX, tasks };
}

function joining(set: WholeSet, peer: MemberId): StepWish {
  return { do: "hosts", work: JOIN, timeout_ms: START_MS_MAX, tasks: [{ peer, params: { ...set } }] };
}

/** The drop step is lenient, because a lost host removes its database by itself when it returns. */
function dropping(
  nodes: readonly { readonly uuid: string; readonly peer: MemberId }[],
  options: { readonly keeps?: boolean } = {},
): Extract<StepWish, { do: "hosts" }> {
  const tasks = nodes.map(({ uuid, peer }) => ({ peer, params: { uuid, ...options } }));
  return { do: "hosts", work: DROP, timeout_ms: START_MS_MAX, tasks, lenient: true };
}

export function refused(what: string, reason: string): Plan {
  return failing({ kind: "change_refused", facts: { what, reason } });
}

interface Wanted extends Omit<WholeSet, "nodes"> {
  readonly count: number;
  readonly without?: ReadonlySet<MemberId>;
}

/** Chooses hosts for `count` replicas or, if too few qualify, returns each host's reason. */
function hostsFor(
  scene: Scene,
  { count, without = new Set(), ...set }: Wanted,
): { readonly hosts: readonly Member[] } | { readonly reasons: readonly string[] } {
  const others = membersByUid(scene.registry).filter(({ peer }) => !without.has(peer));
  const judged = others.map((host) => ({ host, reason: whyNot(scene, host, set) }));
  const fit = judged.flatMap(({ host, reason }) => (reason === null ? [host] : []));
  if (fit.length >= count) return { hosts: spread(scene, fit, count, [...without]) };
  const why = judged.flatMap(({ host, reason }) => (reason === null ? [] : [`${host.name} ${reason}`]));
  const more = without.size === 0 ? "" : " more";
  return { reasons: [`${count}${more} hosts are needed, and ${fit.length} can take a copy`, ...why] };
}

/** Returns why a host cannot take a replica, phrased to follow its name, or null if it can. */
function whyNot(
  scene: Scene,
  host: Member,
  { engine, name, memory }: Omit<WholeSet, "nodes">,
): string | null {
  const unfit = whyUnfit(scene, host);
  if (unfit !== null) return unfit;
  const report = heardFrom(scene, host.peer);
  if (report?.engines?.includes(engine) !== true)
    return `has no ${engine}: install ${ENGINES[engine].package}`;
  if (host.engines?.some((one) => one.name === name) === true) return `has a database ${name} already`;
  const free = report.facts.live.memory_free;
  if (memory === null) return null;
  if (free < memory * MEMORY_FACTOR) return `has too little memory: ${Math.floor(free / MIB)} MiB are free`;
  return whyOverbooked(scene, host.peer, memory);
}

/**
 * Returns why a host cannot reserve `more` bytes, phrased to follow its name, or null. Compares memory limits, since
 * databases grow into them only later.
 */
export function whyOverbooked(scene: Scene, peer: MemberId, more: number): string | null {
  const { registry } = scene;
  const limits = (registry.members.get(peer)?.engines ?? []).map(({ uuid, engine }) => {
    const node = registry.nodes.get(uuid);
    return node === undefined ? 0 : (memoryOf(node.cfg, engine) ?? 0);
  });
  const coming = tasksOf(registry, [JOIN]).map(({ params }) => {
    const { memory, nodes } = params as WholeSet;
    return nodes.some((node) => node.peer === peer && !registry.nodes.has(node.uuid)) ? (memory ?? 0) : 0;
  });
  const promised = [...limits, ...coming].reduce((sum, bytes) => sum + bytes, 0);
  const total = heardFrom(scene, peer)?.facts.static.memory_total ?? Infinity;
  return promised > 0 && promised + more > total
    ? `has too little memory: its databases may take ${Math.ceil(promised / MIB)} of ${Math.floor(total / MIB)} MiB`
    : null;
}

/** Returns the memory limit in bytes under these options, or null if unlimited. */
export function memoryOf(cfg: RegisteredNode["cfg"], engine: EngineKind): number | null {
  const { option, usual } = ENGINES[engine].memory;
  return bytesIn(cfg[option]) || usual;
}

/** Picks hosts, preferring unused racks, then the fewest databases, then the most free memory. */
function spread(
  scene: Scene,
  hosts: readonly Member[],
  count: number,
  taken: readonly MemberId[],
): readonly Member[] {
  const chosen: Member[] = [];
  const before = taken.flatMap((peer) => scene.registry.members.get(peer) ?? []);
  // Databases that are about to start.
  const coming = tasksOf(scene.registry, [HOST]).map(({ peer }) => peer);
  const scoreOf = (host: Member): readonly number[] => [
    [...before, ...chosen].filter((one) => (one.rack_id ?? one.peer) === (host.rack_id ?? host.peer)).length,
    (host.engines?.length ?? 0) + coming.filter((peer) => peer === host.peer).length,
    -(heardFrom(scene, host.peer)?.facts.live.memory_free ?? 0),
    host.uid,
  ];
  while (chosen.length < count) {
    const left = hosts.filter((host) => !chosen.includes(host));
    const [best] = left
      .map((host) => ({ host, score: scoreOf(host) }))
      .sort((a, b) => compare(a.score, b.score));
    if (best === undefined) break;
    chosen.push(best.host);
  }
  return chosen;
}

function compare(a: readonly number[], b: readonly number[]): number {
  const at = a.findIndex((value, i) => value !== b[i]);
  return at === -1 ? 0 : (a[at] ?? 0) - (b[at] ?? 0);
}

/** Returns the ports used by nodes and replica sets anywhere in the cluster. */
export function usedPorts(registry: Readonly<RegistryState>): ReadonlySet<number> {
  const used = new Set<number>();
  for (const node of registry.nodes.values()) used.add(portOf(node));
  for (const { port, readPort } of registry.replicaSets.values())
    for (const one of [port, readPort]) if (one !== undefined) used.add(one);
  // Include the ports of databases that are still being created.
  for (const { params } of tasksOf(registry, [HOST, JOIN])) used.add(Number(params["port"]));
  return used;
}

/** Returns the host tasks of these types from all unfinished jobs. */
function tasksOf(registry: Readonly<RegistryState>, works: readonly string[]): HostsStep["tasks"] {
  const steps = liveJobs(registry).flatMap(({ ops }) => ops.flatMap((op) => op.steps));
  return steps.flatMap((step) => (step.do === "hosts" && works.includes(step.work) ? step.tasks : []));
}

interface PortRange {
  readonly first: number;
  readonly last: number;
}

/** Returns the first port that is neither allocated nor used by another program on any host. */
export function portFor(scene: Scene, range: PortRange): number | null {
  const { registry } = scene;
  const taken = [...registry.members.keys()].flatMap((peer) => heardFrom(scene, peer)?.takenPorts ?? []);
  const [port = null] = freePorts(new Set([...usedPorts(registry), ...taken]), range);
  return port;
}

/** Yields the unused ports in allocation order. */
export function* freePorts(used: ReadonlySet<number>, { first, last }: PortRange): Generator<number> {
  for (let port = first; port <= last; port += 1) if (!used.has(port)) yield port;
}

export function portOf({ uri }: Pick<RegisteredNode, "uri">): number {
  return Number(uri.slice(uri.lastIndexOf(":") + 1));
}
