import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { bucketsHeld, whyNotReady, type ObservedShard } from "#shared/databases/sharding/bucket-placement.ts";
import {
  asksForVshard,
  observedShards,
  reportingNodes,
  runsVshard,
  shardingStatus,
} from "#shared/databases/sharding/status-view.ts";
import { actualPrimaryOf } from "#shared/databases/sharding/vshard-config.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import type { ShardingStatus } from "#shared/model/sharding-status.ts";
import { knownAlertCode } from "#shared/model/vshard-alert-codes.ts";
import { appliedConfiguration, appliedSetOf } from "#shared/registry/queries/database-config.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

import { observedSets } from "./database-observations.ts";
import { isOutage, type IssueObservation } from "./issue-tracking.ts";
import type { IssueContext } from "./rule-types.ts";

// Detects the sharded cluster's issues on the leader, from vshard's reports. A cause hides its symptoms.

/** A bucket is stuck if it is in transit and nothing on its shard has changed for this long. */
export const STUCK_S = 120;
/** Routers look for moved buckets this often. */
const DISCOVERY_S = 10;
/** Limits the gossip about single shards, and about single routers. */
const SUBJECTS_MAX = 16;
/** Starts the `of` of a router's issue. With the bare uuid, agents would take it for an issue of a replica. */
export const ROUTER_PREFIX = "router/";

const ALERTS_OF_MOVES = ["UNKNOWN_BUCKETS", "INVALID_REBALANCING"];
const ALERTS_OF_REPLICA_FAULTS = [
  "SUBOPTIMAL_REPLICA",
  "LOW_REDUNDANCY",
  "MISSING_MASTER",
  "UNREACHABLE_MASTER",
  "UNREACHABLE_REPLICA",
  "UNREACHABLE_REPLICASET",
];

type Cluster = Pick<IssueContext, "registry" | "membership">;

interface Facts extends Cluster {
  /** Undefined if the node's host does not respond. */
  readonly statusOf: (node: string) => EngineStatus | undefined;
  readonly status: ShardingStatus;
  /** The shards whose agents can report on vshard. */
  readonly shards: readonly ObservedShard[];
  readonly hasAllShards: boolean;
  readonly hasApplication: boolean;
}

export function detectShardingIssues(cluster: Cluster, anyStatusOf: Facts["statusOf"]): IssueObservation[] {
  const facts = gatherFacts(cluster, anyStatusOf);
  if (facts === null) return [];
  const routers = faultyRouters(facts).slice(0, SUBJECTS_MAX);
  if (!facts.status.uses_vshard) return routers;
  const causes = firstOf(missingApplication(facts), missingBootstrap(facts), waitingShards(facts));
  const unreachable = firstOf(unreachableShards(facts), disconnectedRouters(facts));
  const problems = [...causes, ...firstOf(unreachable, stuckBuckets(facts)), ...misplacedBuckets(facts)];
  return [...firstOf(problems, unexplainedAlerts(facts)), ...routers];
}

function gatherFacts({ registry, membership }: Cluster, anyStatusOf: Facts["statusOf"]): Facts | null {
  const [sharding] = appliedConfiguration(registry)?.shardings ?? [];
  if (sharding === undefined) return null;
  const locations = nodeLocationsOf(registry);
  const canReport = (node: string): boolean => registry.members.has(locations.get(node)?.peer ?? "");
  const statusOf = (node: string) => (canReport(node) ? anyStatusOf(node) : undefined);
  const status = shardingStatus(registry, statusOf);
  if (status === null) return null;
  const shards = observedShards(registry, statusOf).filter(({ set }) =>
    canReport(actualPrimaryOf(registry, set) ?? set.master),
  );
  const hasAllShards = shards.length === status.shards.length;
  const hasApplication = sharding.application !== undefined;
  return { registry, membership, statusOf, status, shards, hasAllShards, hasApplication };
}

/** Returns the first list that is not empty. */
function firstOf(...lists: readonly IssueObservation[][]): IssueObservation[] {
  return lists.find((list) => list.length > 0)?.slice(0, SUBJECTS_MAX) ?? [];
}

function nameOfSet({ name, uuid }: ReplicaSet): string {
  return name ?? uuid;
}

function missingApplication({ registry, statusOf, hasApplication }: Facts): IssueObservation[] {
  if (hasApplication) return [];
  const names = reportingNodes(registry)
    .filter((node) => {
      const { report = null, error = null } = statusOf(node) ?? {};
      return report !== null && error === null && !runsVshard(report);
    })
    .flatMap((node) => appliedSetOf(registry, node) ?? [])
    .filter(asksForVshard)
    .map(nameOfSet);
  if (names.length === 0) return [];
  return [{ kind: "sharding_no_application", of: "", why: formatNameList([...new Set(names)]) }];
}

function isBootstrapComplete({ registry, status }: Facts): boolean {
  return status.bootstrapped && (registry.cluster?.bucketBootstrap?.pending.length ?? 0) === 0;
}

function missingBootstrap(facts: Facts): IssueObservation[] {
  const { status, shards, hasAllShards } = facts;
  // A shard without a report may have buckets.
  if (isBootstrapComplete(facts) || !hasAllShards || shards.some(({ report }) => report === null)) return [];
  const why = status.bootstrap_obstacle ?? "muster has not finished creating them";
  return [{ kind: "sharding_not_bootstrapped", of: "", why }];
}

function waitingShards({ shards }: Facts): IssueObservation[] {
  return shards.flatMap((shard): IssueObservation[] => {
    const { set, report } = shard;
    const isNew = report?.takesWrites === true && bucketsHeld(report) === 0;
    const why = isNew ? whyNotReady(shard, shards) : null;
    return why === null ? [] : [{ kind: "sharding_shard_waiting", of: nameOfSet(set), why }];
  });
}

function unreachableShards({ registry, statusOf, status, shards, hasAllShards }: Facts): IssueObservation[] {
  const { bootstrapped, bucket_count: total, routers } = status;
  const heldBy = (some: readonly ObservedShard[]) =>
    some.reduce((sum, { report }) => sum + bucketsHeld(report), 0);
  const unreported = bootstrapped && hasAllShards ? Math.max(0, total - heldBy(shards)) : 0;
  const isAllRouted = routers.some(({ buckets }) => buckets?.available_rw === total);
  const failed = shards.filter(({ set, report }) => {
    if (report !== null) return bucketsHeld(report) > 0 && !(report.takesWrites && report.sharding?.storage);
    const primary = actualPrimaryOf(registry, set);
    // A primary keeps serving while its agent restarts.
    const isOnlyAgentSilent = primary !== null && statusOf(primary) === undefined && isAllRouted;
    return unreported > 0 && !isOnlyAgentSilent;
  });
  if (failed.length === 0) return [];
  const count = heldBy(failed) + (failed.some(({ report }) => report === null) ? unreported : 0);
  const reasons = failed.map((shard) => `shard ${nameOfSet(shard.set)} (${whyNotReady(shard, [])})`);
  return [
    { kind: "sharding_unreachable", of: "", why: `${count} of ${total}, on ${formatNameList(reasons)}` },
  ];
}

function disconnectedRouters({ status }: Facts): IssueObservation[] {
  return status.routers.flatMap(({ uuid, buckets }): IssueObservation[] => {
    const count = buckets === null ? 0 : buckets.unreachable + buckets.available_ro;
    const why = `${count} of ${status.bucket_count}`;
    return count === 0 ? [] : [{ kind: "sharding_router_disconnected", of: ROUTER_PREFIX + uuid, why }];
  });
}

function stuckBuckets({ status }: Facts): IssueObservation[] {
  const names = status.shards
    .filter(
      ({ buckets, quiet_s }) =>
        buckets !== null && buckets.sending + buckets.receiving > 0 && (quiet_s ?? 0) >= STUCK_S,
    )
    .map(({ name }) => name);
  return names.length === 0 ? [] : [{ kind: "sharding_move_stuck", of: "", why: formatNameList(names) }];
}

function misplacedBuckets(facts: Facts): IssueObservation[] {
  const { doubled, missing, bucket_count: total } = facts.status;
  const seen: IssueObservation[] = [];
  if (doubled) seen.push({ kind: "sharding_buckets_doubled", of: "", why: `${doubled} of ${total}` });
  if (missing && isBootstrapComplete(facts))
    seen.push({ kind: "sharding_buckets_missing", of: "", why: `${missing} of ${total}` });
  return seen;
}

function faultyRouters({ registry, statusOf, status, hasApplication }: Facts): IssueObservation[] {
  return status.routers.flatMap(({ uuid, problem }): IssueObservation[] => {
    const node = statusOf(uuid);
    // A silent host and a failing replica have issues of their own.
    if (problem === null || node === undefined) return [];
    const isFailing = node.report === null || node.error !== null;
    // Without an application, the router may use its configuration without vshard.
    const isFaulty = isFailing ? appliedSetOf(registry, uuid) === undefined : hasApplication;
    return isFaulty ? [{ kind: "sharding_router_faulty", of: ROUTER_PREFIX + uuid, why: problem }] : [];
  });
}

/** Returns one issue per alert code, except for alerts that a rebalancing or a replica's own issue explains. */
function unexplainedAlerts(facts: Facts): IssueObservation[] {
  const { alerts, shards } = facts.status;
  if (alerts.length === 0) return [];
  const uuids = new Set(shards.map(({ uuid }) => uuid));
  const hasReplicaFault = observedSets(facts)
    .flatMap(({ set, replicas }) => (uuids.has(set.uuid) ? replicas : []))
    .some(({ isReachable, hostIssues }) => !isReachable || hostIssues.some(isOutage));
  const isMoving = shards.some(({ quiet_s }) => quiet_s !== null && quiet_s < DISCOVERY_S);
  const explained = [
    ...(isMoving ? ALERTS_OF_MOVES : []),
    ...(hasReplicaFault ? ALERTS_OF_REPLICA_FAULTS : []),
  ];
  const rest = alerts.filter(({ code }) => !explained.includes(code));
  return [...Map.groupBy(rest, ({ code }) => knownAlertCode(code))].map(([code, same]) => {
    const nodes = new Set(same.map(({ name, hostname }) => `${name} on ${hostname}`));
    return { kind: "sharding_alert", of: code, why: `${formatNameList([...nodes])}: ${same[0]?.text}` };
  });
}
