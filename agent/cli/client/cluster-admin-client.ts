import { table, formatTime, keyValueTable } from "#agent/cli/output/format-table.ts";
import type { Cluster, Leader, YieldedCluster, ClusterPatch } from "#shared/contract/native-api.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { callApi, type Target } from "./api-client.ts";

export function readCluster(target: Target): Promise<Cluster> {
  return callApi(target, "GET /cluster");
}

export function changeCluster(
  target: Target,
  settings: NonNullable<ClusterPatch["settings"]>,
): Promise<Cluster> {
  return callApi(target, "PATCH /cluster", { body: { settings } });
}

/** Transfers leadership to the named host, or else to the best voter, and returns the new leader. */
export function transferLeadership(target: Target, to: string | undefined): Promise<Leader> {
  return callApi(target, "POST /leader", { body: { to } });
}

export function yieldResultTable({ cluster, incarnation, hosts, not_reached }: YieldedCluster): string {
  const backups = hosts.map(({ host, backup }) => [host, backup]);
  const known = hosts.flatMap(({ only_here }) => (only_here === null ? [] : [only_here]));
  const [most] = known.toSorted((a, b) => b.entries - a.entries);
  const more = most === undefined || most.more === 0 ? "" : ` and ${most.more} more`;
  const only =
    most === undefined
      ? "Could not determine which changes existed only on the hosts above."
      : `${most.entries} log entries existed only on these hosts. Records affected: ${most.records.join(", ") || "none"}${more}`;
  const missed = `Unreachable hosts: ${not_reached.join(", ")}; run this command on each of them when it is back`;
  return [
    table(["HOST", "BACKUP"], backups),
    escapeControls(only),
    `cluster ${escapeControls(cluster)} continues as incarnation ${incarnation} on the other side of the split; to rejoin, run \`muster join\` on each host above, with that host's previous uid as --uid`,
    ...(not_reached.length === 0 ? [] : [escapeControls(missed)]),
  ].join("\n");
}

export function clusterTable(cluster: Cluster): string {
  const { id, name, rack_aware, incarnation, recovered_at_ms, settings } = cluster;
  const recovered = recovered_at_ms === null ? "" : `, recovered ${formatTime(recovered_at_ms)}`;
  const rows: (readonly [string, string])[] = [
    ["name", name],
    ["id", id],
    ["incarnation", `${incarnation}${recovered}`],
    ["rack-aware", rack_aware ? "yes" : "no"],
    ["candidate pool size", String(settings.candidate_pool_size)],
    ["failed after", `${settings.failed_after_ms} ms`],
    ["repair policy", settings.repair_policy],
    ["automatic failover", settings.automatic_failover ? "on" : "off"],
    ["rebuild replicas after", `${settings.copy_after_ms} ms`],
  ];
  return keyValueTable(rows);
}
