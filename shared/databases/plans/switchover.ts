import { Type, type Static } from "typebox";

import { liveReportOf, whyUnschedulable, type ClusterView } from "#shared/instances/cluster-view.ts";
import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { rank, whyExcluded } from "#shared/databases/ha/promotion-candidates.ts";
import { placedReplicasOf, refused, type PlacedReplica, type Plan } from "./provision-replica-set.ts";
import { appliedSetReplicas, priorityOf } from "#shared/databases/ha/set-replicas.ts";
import type { Database } from "#shared/registry/queries/databases.ts";

// Plans a switchover: a requested change of primary, as opposed to a failover.

/** Host task that hands the primary role to a replica, and completes once that replica accepts writes. */
export const SWITCHOVER_TASK = "databases.switch";

export const SwitchoverParams = Type.Object({
  replicaset: Uuid,
  /** The current primary. */
  node: Uuid,
  /** Candidates for the new primary, best first. */
  to: Type.Array(Uuid, { minItems: 1, maxItems: REPLICA_SET_NODES_MAX }),
});
export type SwitchoverParams = Readonly<Static<typeof SwitchoverParams>>;

export const SwitchoverRequest = Type.Object({
  replicaset: Uuid,
  /** Switchover target: a host name, or a replica's uuid, name or `HOST:NAME`. Defaults to the best replica. */
  to: Type.Optional(Type.String({ minLength: 1, maxLength: 512 })),
  /** If there is no primary, promotes the target even if other replicas have newer data. */
  force: Type.Optional(Type.Literal(true)),
});

/** Switchover timeout, which covers the target catching up. */
const SWITCH_MS_MAX = 120_000;

export function switchoverSteps(
  view: ClusterView,
  database: Database,
  { to, force }: Static<typeof SwitchoverRequest>,
): Plan {
  const { id, name } = database;
  const what = `switch over ${name}`;
  const replicas = placedReplicasOf(view, database);
  const writer = view.registry.masters.get(id)?.node ?? null;
  const primary = replicas.find(({ uuid }) => uuid === writer);
  const host = primary?.hostname ?? "";
  const named = to === undefined ? null : replicas.filter((replica) => matchesName(replica, to));
  if (named?.length === 0)
    return refused(
      what,
      `${to} has no replica; choose one of ${replicas.map(({ hostname }) => hostname).join(", ")}`,
    );
  if (primary === undefined) {
    const [chosen] = named ?? [];
    if (chosen !== undefined && force === true) return forcedPromotionSteps(view, database, chosen);
    return refused(
      what,
      `the database has no primary; to promote a replica and lose any writes it lacks, run \`muster databases switchover ${name} --to HOST --force\``,
    );
  }
  if (named?.includes(primary) === true)
    return { steps: [{ do: "answer", result: { host } }], log: [`the primary is already on ${host}`] };
  const candidates = (named ?? replicas.filter((replica) => replica !== primary)).map((replica) => ({
    replica,
    reason: whyNotPromotable(view, replica),
  }));
  if (candidates.length === 0) return refused(what, "the database has no other replica; add one first");
  const eligible = candidates.flatMap(({ replica, reason }) => (reason === null ? [replica] : []));
  if (eligible.length === 0)
    return refused(
      what,
      candidates.map(({ replica, reason }) => `the replica on ${replica.hostname} ${reason}`).join("; "),
    );
  const peer = primary.place?.peer ?? "";
  if (liveReportOf(view, peer) === null)
    return refused(what, `the primary's host ${host} is not responding; ${failoverHint(view)}`);
  // Rank the switchover candidates. The primary's agent reranks by status reports; older ones keep this order.
  const applied = appliedSetReplicas(view.registry, id);
  const order = rank(
    applied.replicas.map((replica) => ({ ...replica, report: null })),
    applied,
    primary.uuid,
  ).map(({ node }) => node);
  const best = eligible.map(({ uuid }) => uuid).toSorted((a, b) => order.indexOf(a) - order.indexOf(b));
  return { steps: [switchoverStep(peer, { replicaset: id, node: primary.uuid, to: best })], log: [] };
}

export function switchoverStep(peer: string, params: SwitchoverParams): Plan["steps"][number] {
  return {
    do: "hosts",
    work: SWITCHOVER_TASK,
    timeout_ms: SWITCH_MS_MAX,
    tasks: [{ peer, params: { ...params } }],
  };
}

function failoverHint({ registry }: ClusterView): string {
  return registry.cluster?.settings.automaticFailover === false
    ? "to promote the most up-to-date replica, run `muster cluster set --automatic-failover on`"
    : "automatic failover will promote another replica shortly";
}

export function isPromotable(view: ClusterView, replica: PlacedReplica): boolean {
  return whyNotPromotable(view, replica) === null;
}

/** Plans the promotion of an operator-chosen replica. The leader grants it once no other node can write. */
function forcedPromotionSteps(
  view: ClusterView,
  database: Database,
  { uuid, hostname: host, place }: PlacedReplica,
): Plan {
  if (liveReportOf(view, place?.peer ?? "") === null)
    return refused(`promote the replica on ${host}`, "the host is not responding");
  const { id: replicaset } = database;
  const commands = [{ type: "database.promote", uuid: replicaset, node: uuid } as const];
  const condition = { topic: "masters", id: replicaset, is: { field: "node", in: [uuid] } };
  return {
    steps: [
      { do: "commands", commands },
      { do: "until", conditions: [condition], timeout_ms: SWITCH_MS_MAX },
      { do: "answer", result: { host } },
    ],
    log: [`promoting the replica on ${host} with its current data`],
  };
}

/** Returns why a replica cannot be promoted, phrased to follow its name, or null if it can. */
export function whyNotPromotable(view: ClusterView, { off, cfg, place }: PlacedReplica): string | null {
  if (off) return "is disabled";
  const host = view.registry.members.get(place?.peer ?? "");
  if (place === undefined || host === undefined) return "has not been detected on any host of the cluster";
  return whyUnschedulable(view, host) ?? whyExcluded({ ...place, priority: priorityOf(cfg) });
}

export function matchesName({ uuid, hostname, name }: PlacedReplica, text: string): boolean {
  const desired = text.toLowerCase();
  return [uuid, hostname, name, `${hostname}:${name}`].some((one) => one.toLowerCase() === desired);
}
