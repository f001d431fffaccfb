import type { Clock } from "#agent/ports/clock.ts";
import type { DatabaseBackups } from "#agent/ports/database-backups.ts";
import type { EngineReports } from "#agent/ports/database-engines.ts";
import type { LostImageFile } from "#agent/ports/images.ts";
import type { LocalInstances } from "#agent/ports/instances.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { holdsData } from "#shared/databases/ha/replica-set-view.ts";
import type { IssueObservation } from "#shared/issues/issue-tracking.ts";
import {
  detectDatabaseIssues,
  detectInstanceIssues,
  instanceRunId,
  LOST_ISSUES_MAX,
} from "#shared/issues/local-detection.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import { instanceCheckOf } from "#shared/scaling-groups/health-check.ts";

/** Minimum and maximum intervals for listing manual backups, which only jobs create. */
const LIST_EVERY_MS = { afterJob: 900, idle: 3_600_000 };

export interface CheckDeps {
  readonly self: MemberId;
  readonly clock: Clock;
  readonly registry: Pick<Registry, "state" | "status">;
  readonly membership: Pick<Membership, "view">;
  readonly engines: EngineReports;
  readonly databaseBackups: Pick<DatabaseBackups, "of">;
  readonly instances: Pick<LocalInstances, "reports">;
  readonly images?: { lostFiles(): Promise<readonly LostImageFile[]> };
}

/** One poll of some of this host's workloads, or null if it is too early. `reported` is what the host reports now. */
export type WorkloadCheck = (reported: readonly HostIssue[]) => Promise<readonly IssueObservation[] | null>;

export function databaseCheck(deps: CheckDeps, options: { readonly backsUp: boolean }): WorkloadCheck {
  const { self, registry, engines, clock } = deps;
  const latestManualBackups = manualBackupLister(deps);
  return async () => {
    const statuses = await engines.of(self);
    // The list is empty until the agent has started its databases.
    if (statuses.length === 0) return registry.state.members.get(self)?.engines?.length ? null : [];
    const manualBackups = options.backsUp ? null : await latestManualBackups();
    return detectDatabaseIssues(registry.state, statuses, { manualBackups, now: clock.now() });
  };
}

export function otherChecks(deps: CheckDeps): WorkloadCheck[] {
  return [
    async () => detectInstanceIssues(deps.registry.state, deps.instances.reports().instances),
    (reported) => replicasToResync(deps, reported),
    async () =>
      ((await deps.images?.lostFiles()) ?? [])
        .slice(0, LOST_ISSUES_MAX)
        .map(({ checksum: of, why }) => ({ kind: "image_file_lost", of, why })),
  ];
}

export function unhealthyInstances({ registry: { state }, self, instances }: CheckDeps): IssueObservation[] {
  return instances.reports().instances.flatMap(({ uuid, health }) => {
    const instance = state.instances.get(uuid);
    if (health === undefined || instance?.host !== self) return [];
    if (health.state === "passing" && health.why === "") return [];
    const node = groupNodeOf(state, uuid);
    if (node === undefined ? health.state !== "failing" : node.work !== null) return [];
    // With the default times, status starts to confirm an issue at the first failed check, since three timeouts would
    // exceed its 15 s. Other checks get all their retries.
    if (health.state === "passing" && instanceCheckOf(state, instance)?.spec !== undefined) return [];
    return [{ kind: "instance_unhealthy", of: instanceRunId(instance), why: health.why }];
  });
}

/** Finds the faulty local replicas whose primary confirms right now that it accepts writes. */
async function replicasToResync(
  { registry, engines }: CheckDeps,
  reported: readonly HostIssue[],
): Promise<IssueObservation[]> {
  const faulty = reported.filter(({ kind }) => kind === "database_down" || kind === "database_adrift");
  if (faulty.length === 0 || !registry.status().quorum) return [];
  const checks = faulty.map(async ({ of }): Promise<IssueObservation[]> => {
    const set = appliedSetOf(registry.state, of);
    const primary = registry.state.masters.get(set?.uuid ?? "")?.node ?? of;
    const location = nodeLocationsOf(registry.state).get(primary);
    if (set === undefined || primary === of || location === undefined) return [];
    const statuses = await engines.of(location.peer, primary).catch(() => []);
    const report = statuses.find(({ uuid }) => uuid === primary)?.report;
    // A primary that lacks its write quorum or is full still has all data, and may be waiting for this very replica.
    const hasAllData = report?.takesWrites === true && report.isBusy !== true;
    // A resync from an empty primary is refused, since the replica may have the only data.
    return hasAllData && holdsData(report, location.engine)
      ? [{ kind: "database_needs_resync", of, why: "" }]
      : [];
  });
  return (await Promise.all(checks)).flat();
}

/** Returns a function that finds the time of each replica set's newest local backup. */
function manualBackupLister({ self, registry, databaseBackups, clock }: CheckDeps) {
  let last:
    | { readonly atMs: number; readonly jobs: number; readonly newest: Map<string, number> }
    | undefined;
  return async (): Promise<ReadonlyMap<string, number>> => {
    const [atMs, jobs] = [clock.monotonicMs(), registry.state.topicVersions.jobs];
    if (last !== undefined && atMs - last.atMs < LIST_EVERY_MS[last.jobs === jobs ? "idle" : "afterJob"])
      return last.newest;
    const oldestFirst = (await databaseBackups.of([self])).toReversed();
    last = { atMs, jobs, newest: new Map(oldestFirst.map(({ replicaset, at }) => [replicaset, at])) };
    return last.newest;
  };
}
