import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { reportingNodes } from "#shared/databases/sharding/status-view.ts";
import { isResponding } from "#shared/issues/rule-types.ts";
import { detectShardingIssues } from "#shared/issues/sharding-detection.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";

import type { CheckDeps, WorkloadCheck } from "./workload-checks.ts";

/** Every change of a job triggers a poll, which is too often for one that queries many hosts. */
const POLL_GAP_MS_MIN = 4000;
const CONCURRENT_QUERIES_MAX = 32;

type Deps = Pick<CheckDeps, "self" | "clock" | "registry" | "membership" | "engines">;

/** Checks the whole sharded cluster while this agent is the leader. */
export function shardingCheck(deps: Deps): WorkloadCheck {
  const { self, clock, registry, membership } = deps;
  let lastPollMs = -Infinity;
  return async () => {
    if (registry.status().leader !== self) return [];
    if (clock.monotonicMs() - lastPollMs < POLL_GAP_MS_MIN) return null;
    lastPollMs = clock.monotonicMs();
    const statuses = await queryNodes(deps, reportingNodes(registry.state));
    return detectShardingIssues({ registry: registry.state, membership }, (node) => statuses.get(node));
  };
}

/** Queries each responding host once. The result lacks the nodes of the others. */
async function queryNodes(
  { registry, membership, engines }: Deps,
  nodes: readonly string[],
): Promise<ReadonlyMap<string, EngineStatus>> {
  const statuses = new Map<string, EngineStatus>();
  if (nodes.length === 0) return statuses;
  const locations = nodeLocationsOf(registry.state);
  const queue = Map.groupBy(nodes, (node) => locations.get(node)?.peer).entries();
  const work = async (): Promise<void> => {
    for (const [peer, own] of queue) {
      if (peer === undefined || !isResponding(membership.view(peer))) continue;
      const response = await engines.of(peer, own.length === 1 ? own[0] : undefined).catch(() => []);
      for (const status of response) if (own.includes(status.uuid)) statuses.set(status.uuid, status);
    }
  };
  await Promise.all(Array.from({ length: CONCURRENT_QUERIES_MAX }, work));
  return statuses;
}
