import { Type, type Static } from "typebox";

import { whyReservedPort } from "#shared/instances/reserved-ports.ts";
import { liveReportOf, whyUnschedulable, type ClusterView } from "#shared/instances/cluster-view.ts";
import { failedPlan, type InstancePlan } from "#shared/instances/job-steps.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { DEFAULT_ENGINE, ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { nodeLocationsOf, type NodeLocation } from "#shared/databases/ha/set-replicas.ts";
import { majorityOf } from "#shared/databases/ha/write-quorum.ts";
import { optionsThatVoidSafe } from "#shared/model/durability-options.ts";
import { sourceStep } from "./follow-source.ts";
import {
  HOST_TASK,
  DROP_TASK,
  JOIN_TASK,
  READY_TASK,
  JoinTaskParams,
  type HostedDatabase,
} from "./provisioning-tasks.ts";
import { NODE_PORTS, portFor, SET_PORTS, usedPorts } from "./port-allocation.ts";
import { byFewestPrimaries, hostsFor, replicaNameOn } from "./replica-placement.ts";
import { COPY_MS_MAX } from "./backup-restore-reinitialize.ts";
import { oldestFirst } from "./engine-versions.ts";
import { unstoredChoiceWarnings } from "#shared/registry/level-6/readers.ts";
import { REPLICAS_DEFAULT } from "#shared/registry/records/replica-set.ts";
import { portOfNode } from "#shared/registry/queries/database-claims.ts";
import type { Database, Replica } from "#shared/registry/queries/databases.ts";

// Plans the creation, scaling and deletion of a named replica set.

/** Spec of a new replica set. `copies` holds a pregenerated uuid per replica. A null port picks a free one. */
export const SetSpec = Type.Object({
  ...Type.Omit(JoinTaskParams, ["nodes"]).properties,
  copies: Type.Array(Uuid, { minItems: 1, maxItems: REPLICA_SET_NODES_MAX }),
  /** Whether each replica must be in a different rack. By default, rack spreading is best effort. */
  apart: Type.Optional(Type.Boolean()),
});
export type SetSpec = Readonly<Static<typeof SetSpec>>;

/** Timeout for starting an empty database, and for a new set to accept writes. */
const START_MS_MAX = 120_000;

export type Plan = Pick<InstancePlan, "steps" | "log">;

/**
 * Returns the steps that create a replica set, and a log line naming the chosen hosts.
 *
 * @param restore The step that fills the new set from a backup.
 */
export function createDatabaseSteps(
  view: ClusterView,
  { copies: replicas, apart: distinctRacks = false, ...spec }: SetSpec,
  restore?: StepSpec,
): Plan {
  const { name, engine, replicaset } = spec;
  const what = `create the database ${name}`;
  if (ENGINES[engine].reservedNames?.test(name) === true)
    return refused(what, `its login would have the same name, which ${engine} reserves; choose another name`);
  const obstacle =
    whyNoSharding(engine, spec) ??
    whyReservedPort(view, spec.port) ??
    (spec.tls === undefined ? null : whyNoTls(view.registry, engine)) ??
    (spec.promise === "safe" ? whyOptionsUnsafe(engine, spec.options ?? {}, replicas.length) : null);
  if (obstacle !== null) return refused(what, obstacle);
  const used = usedPorts(view.registry);
  if (spec.port !== null && used.has(spec.port))
    return refused(what, `port ${spec.port} is in use; choose another port`);
  const port = spec.port ?? portFor(view, SET_PORTS);
  const own = portFor(view, NODE_PORTS);
  if (port === null || own === null || own === port) return refused(what, "no port is free");
  const found = hostsFor(view, { ...spec, count: replicas.length });
  if ("reasons" in found) return refused(what, found.reasons.join("; "));
  const racks = new Set(found.hosts.map((host) => host.rack_id)).size;
  if (distinctRacks && racks < replicas.length)
    return refused(
      what,
      `the replicas need ${replicas.length} different racks, but the eligible hosts span only ${racks}; add hosts in other racks or request fewer replicas`,
    );
  // The first node becomes the primary.
  const hosts = oldestFirst(view, engine, byFewestPrimaries(view.registry, found.hosts));
  const nodes = hosts.map(({ peer }, i) => ({ uuid: replicas[i] ?? "", peer, port: own }));
  // A `safe` database accepts no writes until enough replicas are ready. Replicas with storage first copy the primary's files.
  const needsReplicas = (spec.promise === "safe" && nodes.length > 1) || ENGINES[engine].hasStorageFields;
  const steps: StepSpec[] = [
    hostStep(view.registry, { name, engine }, nodes),
    joinStep({ ...spec, ...found.recorded, port, nodes }, nodes[0]?.peer ?? ""),
    ...(spec.source === undefined ? [] : [sourceStep(nodes, "synced"), ...readySteps(nodes)]),
    ...(needsReplicas && restore === undefined && spec.source === undefined ? readySteps(nodes) : []),
    { do: "answer", result: { replicaset, name } },
    ...(restore === undefined ? [] : [restore]),
  ];

  const abandon = {
    type: "replicaset.abandon",
    uuid: replicaset,
    nodes: replicas,
    from_backup: restore !== undefined,
  } as const;
  // Retain the data on rollback: an application may have written to the new database before its restore failed.
  const drop = dropStep(nodes, { keeps: abandon.from_backup });
  steps.push({ do: "commands", commands: [abandon], only: "rollback" }, { ...drop, only: "rollback" });

  return {
    steps,
    log: [
      `placing replicas of ${name} on ${found.hosts.map((host) => host.name).join(", ")}`,
      ...found.warnings,
      ...(spec.fast_by_choice && replicas.length >= REPLICAS_DEFAULT
        ? unstoredChoiceWarnings(view.registry, name)
        : []),
    ],
  };
}

export interface PlacedReplica extends Replica {
  /** Undefined if no host has the replica. */
  readonly place: NodeLocation | undefined;
}

export function placedReplicasOf({ registry }: ClusterView, { replicas }: Database): PlacedReplica[] {
  const places = nodeLocationsOf(registry);
  return replicas.map((replica) => ({ ...replica, place: places.get(replica.uuid) }));
}

/** Plans scaling to `count` replicas. The primary stays; those that are lost, out of service or not ready go first. */
export function scaleSteps(
  view: ClusterView,
  database: Database,
  {
    count,
    uuids,
    lost = [],
    by_default: isByDefault,
  }: {
    readonly count: number;
    readonly uuids: readonly string[];
    readonly lost?: readonly string[];
    readonly by_default?: true;
  },
): Plan {
  const { registry } = view;
  const { id: replicaset, durability, memory, port, lastPrimary: primary } = database;
  const nodes = placedReplicasOf(view, database);
  const name = database.record.name ?? nodes[0]?.name ?? replicaset;
  const engine = nodes.flatMap(({ place }) => place?.engine ?? [])[0];
  const what = `scale the database ${name}`;
  if (engine === undefined) return refused(what, "no host runs the database");
  const rankOf = ({ uuid, place }: PlacedReplica): number => {
    if (uuid === primary) return 0;
    const host = registry.members.get(place?.peer ?? "");
    if (host === undefined || whyUnschedulable(view, host) !== null) return 3;
    return registry.masters.get(replicaset)?.readiness?.ready.includes(uuid) === false ? 2 : 1;
  };
  const retained = nodes
    .filter(({ uuid }) => !lost.includes(uuid))
    .toSorted((a, b) => rankOf(a) - rankOf(b))
    .slice(0, count);
  const gone = nodes.filter((one) => !retained.includes(one));
  const ports = new Set(nodes.map(portOfNode));
  const [same = 0] = ports;
  const own = ports.size === 1 ? same : portFor(view, NODE_PORTS);
  if (own === null) return refused(what, "no port is free");
  const spec = { replicaset, name, engine, promise: durability, memory, ...database.storage, port };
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
  // A number of replicas that the operator names is final.
  const endsGrowth = database.record.growsTo !== undefined && lost.length === 0 && !isByDefault;
  const left = gone.filter(({ place }) => liveReportOf(view, place?.peer ?? "") !== null);
  return {
    steps: [
      ...(added.length === 0 ? [] : [hostStep(registry, { name, engine }, added)]),
      joinStep({ ...spec, ...(endsGrowth && { grows_to: null }), nodes: [...stay, ...added] }, at.peer),
      ...(database.source === null || added.length === 0 ? [] : [sourceStep(added, "synced")]),
      ...(left.length === 0
        ? []
        : [dropStep(left.map(({ uuid, place }) => ({ uuid, peer: place?.peer ?? "" })))]),
      ...readySteps(added),
    ],
    log: [
      ...found.hosts.map((host) => `adding a replica of ${name} on ${host.name}`),
      ...found.warnings,
      ...gone.map(({ hostname }) => `removing the replica of ${name} from ${hostname}`),
    ],
  };
}

/** Returns why no hosts can take over a database's lost replicas, or null. */
export function whyNotReplaceable(
  view: ClusterView,
  database: Database,
  lost: readonly string[],
): string | null {
  return refusalOf(scaleSteps(view, database, { count: database.replicaCount, uuids: [], lost }));
}

/** Returns why a plan is refused, or null. */
export function refusalOf({ steps: [first] }: Plan): string | null {
  return first?.do === "fail" && first.error.kind === "change_refused" ? first.error.facts.reason : null;
}

export function deleteDatabaseSteps(view: ClusterView, database: Database): Plan {
  const { id: replicaset, name } = database;
  const replicas = placedReplicasOf(view, database);
  const nodes = replicas.flatMap(({ uuid, place }) =>
    place === undefined || liveReportOf(view, place.peer) === null ? [] : [{ uuid, ...place }],
  );
  // Any host can unregister a set that has no replica left, whatever its engine was.
  const [first] = replicas.every(({ place }) => place === undefined)
    ? [...view.registry.members.keys()]
        .filter((peer) => liveReportOf(view, peer) !== null)
        .map((peer) => ({ peer, engine: DEFAULT_ENGINE }))
    : nodes;
  if (first === undefined)
    return refused(`delete the database ${name}`, "none of the database's hosts is responding");
  const of = { replicaset, name, engine: first.engine, promise: "fast" } as const;
  const none = { ...of, memory: null, port: null, nodes: [] };
  const keeps = hasFinalBackupFailed(view.registry, replicaset);
  return {
    steps: [
      joinStep(none, first.peer),
      ...(nodes.length > 0 ? [dropStep(nodes, keeps ? { keeps } : {})] : []),
    ],
    log: keeps ? ["The final backup has failed, so the replicas' files are kept."] : [],
  };
}

/**
 * Detects a failed final backup, after which the Redis Enterprise API still deletes the database. That step is lenient,
 * and its result is `[null]` on failure.
 */
function hasFinalBackupFailed(registry: Readonly<RegistryState>, uuid: string): boolean {
  return liveJobs(registry)
    .flatMap(({ ops }) => ops)
    .some(
      ({ params, result }) => params["replicaset"] === uuid && Array.isArray(result) && result[0] === null,
    );
}

/** Returns why a database cannot use TLS, or null. */
export function whyNoTls({ cluster }: Readonly<RegistryState>, engine: EngineKind): string | null {
  const { tlsObstacle } = ENGINES[engine];
  if (tlsObstacle !== null) return tlsObstacle;
  return cluster?.authority === undefined
    ? "TLS needs the cluster's CA, which exists once an agent serves https"
    : null;
}

/** Returns why a database cannot get a sharding role or weight, or null. */
export function whyNoSharding(
  engine: EngineKind,
  { sharding, weight }: Pick<SetSpec, "sharding" | "weight">,
): string | null {
  if ((sharding ?? weight) === undefined) return null;
  return ENGINES[engine].shards || sharding === "none" ? null : "sharding needs Tarantool";
}

/** Returns why options would break `safe` mode in a replica set of this size, or null. */
export function whyOptionsUnsafe(
  engine: EngineKind,
  options: RegisteredNode["cfg"],
  size: number,
): string | null {
  const [option] = optionsThatVoidSafe(engine, options, majorityOf(size));
  if (option === undefined) return null;
  return `this value of ${option} could lose acknowledged writes in durability mode safe; use \`--durability fast\` (in a manifest, \`durability: fast\`), or reset the option with \`--option ${option}=\``;
}

export function hostStep(
  registry: Readonly<RegistryState>,
  { name, engine }: Pick<HostedDatabase, "name" | "engine">,
  nodes: JoinTaskParams["nodes"],
): StepSpec {
  const tasks = nodes.map(({ uuid, peer, port }) => ({
    peer,
    params: { uuid, name: replicaNameOn(registry.members.get(peer), name), engine, port },
  }));
  return { do: "hosts", work: HOST_TASK, timeout_ms: START_MS_MAX, tasks };
}

export function readySteps(nodes: readonly { readonly uuid: string; readonly peer: MemberId }[]): StepSpec[] {
  if (nodes.length === 0) return [];
  const tasks = nodes.map(({ uuid: node, peer }) => ({ peer, params: { node } }));
  return [{ do: "hosts", work: READY_TASK, timeout_ms: COPY_MS_MAX, tasks }];
}

export function joinStep(set: JoinTaskParams, peer: MemberId): StepSpec {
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
