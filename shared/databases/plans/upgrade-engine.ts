import { Type, type Static } from "typebox";

import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import { PLAN_MS_MAX } from "#shared/instances/job-steps.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { fromHostIssues, replicaKey } from "#shared/model/replaced-files.ts";
import { REPLICA_SET_NODES_MAX } from "#shared/registry/limits.ts";
import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { placedReplicasOf, refused, type PlacedReplica, type Plan } from "./provision-replica-set.ts";
import { majorityOf } from "#shared/databases/ha/write-quorum.ts";
import { isPromotable } from "./switchover.ts";
import type { Database } from "#shared/registry/queries/databases.ts";

// Plans a rolling restart onto the installed engine version: replicas first, then the primary after a switchover.

/** Host tasks that restart an outdated replica, and migrate what the older engine version left behind. */
export const UPGRADE_TASK = "databases.upgrade";
export const COMPLETE_UPGRADE_TASK = "databases.complete_upgrade";

const Nodes = Type.Array(Uuid, { maxItems: REPLICA_SET_NODES_MAX });

export const UpgradeSpec = Type.Object({
  replicaset: Uuid,
  /** Also restarts replicas that already run the installed version. */
  restart: Type.Optional(Type.Literal(true)),
  /** Restarts only the replicas with options that wait for a restart. */
  reconfigure: Type.Optional(Type.Literal(true)),
  /** Replicas that the rolling upgrade has already processed. */
  done: Type.Optional(Nodes),
});
export type UpgradeSpec = Readonly<Static<typeof UpgradeSpec>>;

export const ReplicaUpgradeParams = Type.Object({
  replicaset: Uuid,
  node: Uuid,
  restart: Type.Boolean(),
  reconfigure: Type.Optional(Type.Literal(true)),
  /** Switchover candidates, in case this node is the primary. */
  to: Nodes,
  /** For the job's log, if the replica is restarted: why writes stop meanwhile. */
  warning: Type.Optional(Type.String()),
  /** For the forecast: a replica was last seen running replaced files. The task checks for itself. */
  isOutdated: Type.Optional(Type.Literal(true)),
});
export type ReplicaUpgradeParams = Readonly<Static<typeof ReplicaUpgradeParams>>;

/** Timeout for a restarted replica to load its data. */
const LOAD_MS_MAX = 3_600_000;

export function upgradeSteps(
  view: ClusterView,
  database: Database,
  { restart, reconfigure, done = [] }: UpgradeSpec,
): Plan {
  const { id: replicaset, name } = database;
  const all = placedReplicasOf(view, database);
  const writer = view.registry.masters.get(replicaset)?.node ?? null;
  const reachable = all.flatMap((replica) => {
    const peer = replica.place?.peer ?? "";
    return liveReportOf(view, peer) === null ? [] : [{ ...replica, peer }];
  });
  if (reachable.length === 0)
    return refused(`upgrade the database ${name}`, "none of the database's hosts is responding");
  const left = reachable.filter(({ uuid }) => !done.includes(uuid));
  const ready = view.registry.masters.get(replicaset)?.readiness?.ready;
  const isReady = ({ uuid }: { readonly uuid: string }): boolean => ready?.includes(uuid) !== false;
  // Restarting a replica that is not ready costs the database nothing, and may be what that replica needs.
  const replicas = left
    .filter(({ uuid }) => uuid !== writer)
    .toSorted((a, b) => Number(isReady(a)) - Number(isReady(b)));
  const next = replicas.length > 0 ? replicas : left;
  const warning = whyWritesStop(view, database, reachable);
  const isOutdated = reachable.some(({ uuid, peer }) =>
    fromHostIssues(liveReportOf(view, peer)?.troubles).some(({ key }) => key === replicaKey(uuid)),
  );
  const steps = next.map(({ uuid: node, peer }): StepSpec => {
    const to = all
      .filter((replica) => replica.uuid !== node && isPromotable(view, replica))
      .map(({ uuid }) => uuid);
    const params: ReplicaUpgradeParams = {
      replicaset,
      node,
      restart: restart === true,
      ...(reconfigure && { reconfigure }),
      to,
      ...(warning !== null && { warning }),
      ...(isOutdated && { isOutdated }),
    };
    const task = { peer, params: { ...params } };
    return { do: "hosts", work: UPGRADE_TASK, timeout_ms: LOAD_MS_MAX, tasks: [task] };
  });
  const unreachable =
    done.length > 0 ? [] : all.filter((replica) => !reachable.some(({ uuid }) => uuid === replica.uuid));
  const log = [
    ...unreachable.map(({ hostname }) => `${hostname} is not responding; skipping its replica`),
    ...replicas
      .filter((replica) => !replica.off && !isReady(replica))
      .map(({ hostname }) => `the replica on ${hostname} is not in sync; the others' restarts wait for it`),
  ];
  if (left.length > next.length) {
    // Plan the rest of the upgrade later, since the primary may have changed by then.
    const order = {
      what: "upgrade_database",
      replicaset,
      ...(restart === true && { restart }),
      ...(reconfigure && { reconfigure }),
      done: [...done, ...next.map(({ uuid }) => uuid)],
    };
    return { steps: [...steps, { do: "plan", order, timeout_ms: PLAN_MS_MAX }], log };
  }
  const tasks = reachable.map(({ uuid: node, peer }) => ({
    peer,
    params: { node, ...(reconfigure && { reconfigure }) },
  }));
  return {
    steps: [
      ...steps,
      { do: "hosts", work: COMPLETE_UPGRADE_TASK, timeout_ms: LOAD_MS_MAX, tasks },
      { do: "answer", result: { replicaset, name } },
    ],
    log,
  };
}

/** Returns why writes stop while a reachable replica restarts, or null if they continue. */
export function whyWritesStop(
  view: ClusterView,
  { name, source, durability, replicas, lastPrimary: primary }: Database,
  reachable: readonly PlacedReplica[],
): string | null {
  if (source !== null) return null;
  const head = `Database ${name} accepts no writes while`;
  const available = reachable.filter(({ off }) => !off).length;
  const quorum = majorityOf(replicas.filter(({ off }) => !off).length);
  if (durability === "safe" && quorum > 1 && available <= quorum)
    return `${head} a replica restarts and loads its data: durability mode safe needs ${quorum} replicas, and ${available} are available. Add a replica first to avoid this.`;
  if (reachable.some((replica) => replica.uuid !== primary && isPromotable(view, replica))) return null;
  return `${head} its primary restarts and loads its data: no replica can take over.`;
}
