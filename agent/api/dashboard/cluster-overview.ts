import { hostRows } from "#agent/api/native/issues.ts";
import { hostViewOf } from "#agent/api/native/host-and-cluster-views.ts";
import type { Queries } from "#agent/api/ports.ts";
import type { Issues } from "#agent/ports/issues-and-diagnostics.ts";
import type { LiveSnapshot } from "#shared/contract/dashboard.ts";
import { ISSUES_PER_RESPONSE_MAX } from "#shared/lib/limits.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";
import { appliedConfiguration, EMPTY_CONFIGURATION } from "#shared/registry/queries/database-config.ts";
import { isManaged } from "#shared/registry/queries/managed-replica-sets.ts";
import { hasStagedChanges } from "#shared/registry/queries/staged-changes.ts";

/** Builds the cluster overview from in-memory state. It is the same for every user. */
export function clusterOverviewOf(queries: Queries, issues: Issues): Omit<LiveSnapshot, "user"> {
  const { registry } = queries;
  const { leader, quorum, config } = queries.status();
  const members = membersByUid(registry);
  const all = issues.list();
  return {
    cluster: registry.cluster?.name ?? "",
    host: nameOf(registry, queries.agent.peer),
    leader: leader === null ? null : nameOf(registry, leader),
    quorum,
    voters: config.voters.map((peer) => nameOf(registry, peer)),
    hosts: hostRows(queries, new Map()).map(({ lag: _lag, clock_offset_ms: _offset, ...row }, at) => {
      const { peer = "", addr = "", rack_id = null } = members[at] ?? {};
      const load = hostViewOf(queries, peer).report?.facts.live.load[0] ?? null;
      return { ...row, address: addr, zone: rack_id, load };
    }),
    has_topology: hasTopology(queries),
    issues: all.slice(0, ISSUES_PER_RESPONSE_MAX),
    more: Math.max(0, all.length - ISSUES_PER_RESPONSE_MAX),
  };
}

function hasTopology({ registry, logins }: Queries): boolean {
  const { replicaSets, shardings } = appliedConfiguration(registry) ?? EMPTY_CONFIGURATION;
  return shardings.length > 0 || !replicaSets.every(isManaged) || hasStagedChanges(registry, logins.open);
}
