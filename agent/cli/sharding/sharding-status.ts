import { call, parserOf, type Target } from "#agent/cli/client/api-client.ts";
import { dataOf } from "#agent/cli/client/orchestrator-client.ts";
import { table } from "#agent/cli/output/format-table.ts";
import type { ShardingStatus } from "#shared/contract/databases.ts";
import { ShardingStatusResponse } from "#shared/contract/tarantool-orchestrator.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

export const NOT_SHARDED = "no sharding is applied; see `muster sharding set`";

/** Returns null while sharding is off. */
export async function fetchShardingStatus(target: Target): Promise<ShardingStatus | null> {
  const path = "sharding/status";
  const response = await call(target, "GET", `/api/v1/${path}`);
  return dataOf(target, "GET", path, parserOf(ShardingStatusResponse), response).sharding;
}

export function formatShardingStatus(status: ShardingStatus): string {
  if (!status.uses_vshard) return "no node runs vshard; see `muster sharding set --help`";
  const rows = status.shards.map(({ name, weight, target, buckets }) =>
    [name, weight, buckets?.active, target, buckets?.sending, buckets?.receiving].map((cell) =>
      String(cell ?? "-"),
    ),
  );
  const notes = [
    ...rebalancerObstacles(status),
    ...status.routers.flatMap(({ name, hostname, problem }) =>
      problem === null ? [] : `router ${name} on ${hostname}: ${problem}`,
    ),
    ...status.alerts.map(
      ({ name, hostname, code, text }) => `vshard alert of ${name} on ${hostname}: ${code}: ${text}`,
    ),
  ];
  const header = ["SHARD", "WEIGHT", "BUCKETS", "TARGET", "SENDING", "RECEIVING"];
  return [table(header, rows), ...notes.map(escapeControls)].join("\n");
}

/** Lists what keeps buckets from moving. */
export function rebalancerObstacles(status: ShardingStatus): string[] {
  const { bootstrapped, bootstrap_obstacle, doubled, missing, rebalances, shards } = status;
  return [
    ...(bootstrapped
      ? []
      : [`the buckets are not bootstrapped: ${bootstrap_obstacle ?? "muster is creating them"}`]),
    ...(doubled ? [`buckets on more than one shard: ${doubled}`] : []),
    ...(missing ? [`buckets on no shard: ${missing}`] : []),
    ...(rebalances ? [] : ["the rebalancer is off"]),
    ...shards.flatMap(({ name, problem }) => (problem === null ? [] : `shard ${name}: ${problem}`)),
  ];
}
