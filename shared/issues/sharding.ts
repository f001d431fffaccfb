import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { asksForVshard } from "#shared/databases/sharding/status-view.ts";
import { formatNameList, shellQuote } from "#shared/lib/human-readable-format.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import { appliedConfiguration, indexOfVersion } from "#shared/registry/queries/database-config.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { ConfigVersion } from "#shared/registry/records/database-config.ts";

import { hostIssuesAt, type DetectedIssue, type IssueContext } from "./rule-types.ts";
import { ROUTER_PREFIX, STUCK_S } from "./sharding-detection.ts";
import { hasSharding } from "#shared/registry/queries/database-claims.ts";

const SHOW_SHARDS = "muster sharding status";
const SET_APPLICATION = {
  remedy: "Set the application's Lua file, and apply the topology:",
  command: "muster sharding set --application FILE && muster topology apply",
};
const UNUSED = "These databases neither store buckets nor route requests.";

/** Returns the sharded cluster's issues, which the leader gossips. See sharding-detection.ts. */
export function shardingIssues(context: IssueContext): DetectedIssue[] {
  const { registry } = context;
  const applied = appliedConfiguration(registry);
  if (applied === null) return [];
  if (applied.shardings.length === 0) return unappliedSharding(context, applied);
  const reported = [...registry.members.keys()]
    .flatMap((peer) => hostIssuesAt(context, peer))
    .filter(({ kind }) => kind.startsWith("sharding_"));
  // A former leader's report may overlap with its successor's.
  const distinct = new Map(reported.map((one) => [`${one.kind} ${one.of}`, one]));
  return [...distinct.values()].flatMap(
    (one) => (one.of.startsWith(ROUTER_PREFIX) ? routerIssue(context, applied, one) : bucketIssue(one)) ?? [],
  );
}

function unappliedSharding({ registry }: IssueContext, applied: ConfigVersion): DetectedIssue[] {
  const names = applied.replicaSets.filter(asksForVshard).map(({ name, uuid }) => name ?? uuid);
  if (names.length === 0) return [];
  return [
    {
      kind: "sharding_not_configured",
      subject: "",
      hosts: [],
      since: null,
      summary: `Sharding is off, but databases have a role in it: ${formatNameList(names)}`,
      meaning: UNUSED,
      ...(hasSharding(registry)
        ? { remedy: "Sharding is staged. Apply the topology:", command: "muster topology apply" }
        : SET_APPLICATION),
    },
  ];
}

/** Returns null for a kind that only a newer agent knows. */
function bucketIssue({ kind, of, why, since }: HostIssue): DetectedIssue | null {
  const common = { subject: of, hosts: [], since, command: SHOW_SHARDS };
  switch (kind) {
    case "sharding_no_application":
      return {
        ...common,
        kind: "sharding_not_configured",
        summary: `Sharding has no application, so vshard does not run on ${why}`,
        meaning: UNUSED,
        ...SET_APPLICATION,
      };
    case "sharding_not_bootstrapped":
      return {
        ...common,
        kind,
        summary: `The buckets are not bootstrapped: ${why}`,
        meaning: "Routers cannot read or write sharded data.",
        remedy:
          "Muster creates the buckets once `muster_schema()` has completed on all shards. An application without that function must call `vshard.router.bootstrap()` on a router. Check the shards:",
      };
    case "sharding_unreachable":
      return {
        ...common,
        kind,
        summary: `Buckets are unreachable: ${why}`,
        meaning: "Writes to these buckets fail, reads may fail too, and the rebalancer moves nothing.",
        remedy: "Fix the issues of those databases and their hosts first. Check the shards:",
      };
    case "sharding_buckets_missing":
      return {
        ...common,
        kind,
        summary: `Buckets are on no shard: ${why}`,
        meaning: "Requests for their data fail, and the rebalancer moves nothing.",
        remedy:
          "A shard was removed, lost its data, or was restored to a time before a move. Add it again, or restore a backup that has these buckets:",
        command: "muster databases backups",
      };
    case "sharding_buckets_doubled":
      return {
        ...common,
        kind,
        summary: `Buckets are on more than one shard: ${why}`,
        meaning:
          "Routers may use different copies of a bucket, so acknowledged writes can seem to disappear.",
        remedy:
          "A shard was probably restored to a time before a move. Restore it from a later backup, or all shards from the same period. List the backups:",
        command: "muster databases backups",
      };
    case "sharding_move_stuck":
      return {
        ...common,
        kind,
        summary: `Buckets have been in transit for over ${STUCK_S} s on ${why}`,
        meaning: "A bucket accepts no writes until its move ends.",
        remedy:
          "Unless the buckets are very large, look for the cause in `muster logs SHARD`. Check the shards:",
      };
    case "sharding_shard_waiting":
      return {
        ...common,
        kind,
        summary: `Shard ${of} cannot get buckets yet: ${why}`,
        meaning: "The rebalancer moves nothing until this shard is ready.",
        remedy:
          "The application must create all sharded spaces there, normally in `muster_schema()`. Check the shard's log:",
        command: `muster logs ${shellQuote(of)}`,
      };
    case "sharding_alert":
      return {
        ...common,
        kind,
        summary: `vshard alert ${of} from ${why}`,
        meaning: "The alert has lasted longer than a failover or the discovery of moved buckets takes.",
        remedy: "List all of vshard's alerts:",
      };
    default:
      return null;
  }
}

function routerIssue(
  { registry }: IssueContext,
  applied: ConfigVersion,
  { kind, of, why, since }: HostIssue,
): DetectedIssue | null {
  const uuid = of.slice(ROUTER_PREFIX.length);
  const [node, location] = [indexOfVersion(applied).nodes.get(uuid), nodeLocationsOf(registry).get(uuid)];
  if (node === undefined || location === undefined) return null;
  const host = nameOf(registry, location.peer);
  const subject = `${node.name} on ${host}`;
  const common = { subject, hosts: [host], since, command: `muster logs ${shellQuote(uuid)}` };
  if (kind === "sharding_router_disconnected")
    return {
      ...common,
      kind: "sharding_unreachable",
      summary: `Buckets are unreachable from router ${subject}: ${why}`,
      meaning: "The router has no connection to their shard's primary, so its writes to them fail.",
      remedy: `Check that ${host} can reach the shards' ports. The router's log names the failing connection:`,
    };
  if (kind !== "sharding_router_faulty") return null;
  return {
    ...common,
    kind,
    summary: `Router ${subject} has a problem: ${why}`,
    meaning: "Applications that use this router may not reach the sharded data.",
    remedy: "If the router does not recover by itself, check its log:",
  };
}
