import type { Queries } from "#agent/api/ports.ts";
import type { IssueList, HostRow } from "#shared/contract/issues-and-diagnostics.ts";
import { isSharded } from "#shared/databases/sharding/status-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ISSUES_PER_RESPONSE_MAX } from "#shared/lib/limits.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";

import { DIAGNOSTICS, READ, defineRoutes } from "./route-access.ts";
import { currentMemberRoles } from "./member-roles.ts";
import { hostViewOf } from "./host-and-cluster-views.ts";
import { instancesOn } from "#shared/registry/queries/host-load.ts";

/** Routes that report cluster issues and their remedies. They work without quorum. */
export const issueRoutes = defineRoutes("Diagnostics", (route, { queries, clock, issues, diagnostics }) => {
  const listed = (): IssueList => {
    const all = issues.list();
    const more = Math.max(0, all.length - ISSUES_PER_RESPONSE_MAX);
    return { now_ms: clock.now(), issues: all.slice(0, ISSUES_PER_RESPONSE_MAX), more };
  };
  const config = { ...READ, routine: "probe" } as const;

  route("GET /issues", config)
    .describe("listIssues", "List current issues, root causes first")
    .about(
      "`kind` and `subject` together identify an issue. To fix the issue, run `command` on the host `run_on`, or on any host if `run_on` is not set. `action`, if present, lists the equivalent API calls.",
    )
    .handle(async () => listed());

  route("GET /overview", config)
    .describe("getOverview", "Get current issues and the status of each host")
    .handle(async () => {
      const lags = await diagnostics.lags();
      const list = listed();
      const advice = list.issues.filter(({ advisory }) => advisory);
      return {
        ...list,
        ...(advice.length > 0 && { issues: list.issues.filter(({ advisory }) => !advisory), advice }),
        hosts: hostRows(queries, lags),
        ...(isSharded(queries.registry) && { sharded: true as const }),
      };
    });

  route("GET /doctor", DIAGNOSTICS)
    .describe(
      "examineHost",
      "Check this host and its connections to other hosts; `remedy` is null for checks that pass",
    )
    .handle(async () => ({ host: queries.agent.name, findings: [...(await diagnostics.examine())] }));
});

export function hostRows(queries: Queries, lags: ReadonlyMap<MemberId, number>): HostRow[] {
  const { registry } = queries;
  const roles = currentMemberRoles(queries);
  const sets = appliedConfiguration(registry)?.replicaSets ?? [];
  const setOf = new Map(sets.flatMap((set) => set.nodes.map(({ uuid }) => [uuid, set] as const)));
  return membersByUid(registry).map((member) => {
    const { peer, engines = [] } = member;
    const { report, liveness, clockOffsetMs } = hostViewOf(queries, peer);
    const facts = report?.facts;
    const used = (facts?.live.storage ?? []).flatMap(({ size, free }) =>
      size && free !== null ? [1 - free / size] : [],
    );
    return {
      name: member.name,
      role: roles.get(peer) ?? "learner",
      liveness,
      out_of_service: member.outOfService ?? null,
      failed_since_ms: member.failedAt,
      software_version: member.software_version,
      cores: facts?.static.cpu.cores ?? null,
      total_memory: facts?.static.memory_total ?? null,
      free_memory: facts?.live.memory_free ?? null,
      disk_used: used.length === 0 ? null : Math.max(...used),
      clock_offset_ms: clockOffsetMs,
      lag: lags.get(peer) ?? null,
      databases: engines.map(({ uuid, name }) => {
        const set = setOf.get(uuid);
        const isUp = liveness === "alive" || liveness === "suspect";
        const writes = isUp && set !== undefined && registry.masters.get(set.uuid)?.node === uuid;
        return { name: set?.name ?? name, replicaset: set?.uuid ?? null, takes_writes: writes };
      }),
      instances: instancesOn(registry, peer).instances.map(({ name }) => name),
    };
  });
}
