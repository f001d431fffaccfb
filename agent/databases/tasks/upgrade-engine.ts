import { Value } from "typebox/value";

import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { hasCaughtUp } from "#shared/databases/ha/promotion-candidates.ts";
import { ReplicaUpgradeParams } from "#shared/databases/plans/upgrade-engine.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import { isStreaming, type EngineReport } from "#shared/model/engine-status.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import type { PeerDatabases } from "#agent/databases/ha/peer-status.ts";
import type { Reinitializer } from "#agent/databases/data/replica-reinitializer.ts";
import { switchOver } from "./switchover.ts";

const POLL_INTERVAL_MS = 300;
/** Tolerance for the age of a database's report when checking its uptime. */
const STALE_MS = 3000;

interface Parts {
  readonly registry: Pick<Registry, "state" | "submit" | "watch">;
  readonly clock: Clock;
  readonly kind: EngineKind;
  readonly report: () => Promise<EngineReport | null>;
  readonly reinitializer: Pick<Reinitializer, "restart" | "isManaged">;
  readonly neighbours: Pick<PeerDatabases, "reportOf">;
  /** Returns the engine version that a restart would run, or null if unknown. */
  readonly installed: () => Promise<string | null>;
}

export function runUpgradeTask(task: HostTask, parts: Parts): Promise<unknown> {
  return upgradeReplica(Value.Parse(ReplicaUpgradeParams, task.params), task, parts);
}

/** Upgrades stored data to the running engine version, if this database is the primary. */
export async function runCompleteUpgradeTask({
  report,
  completeUpgrade,
}: Pick<Parts, "report"> & { readonly completeUpgrade: (() => Promise<void>) | null }): Promise<null> {
  if (completeUpgrade !== null && (await report())?.takesWrites === true) await completeUpgrade();
  return null;
}

/** Restarts a database with the installed engine version, unless nothing would change. Resolves once it is in sync. */
async function upgradeReplica(
  { replicaset, node, restart, reconfigure, to, warning }: ReplicaUpgradeParams,
  { signal, appendLog }: Pick<HostTask, "signal" | "appendLog">,
  parts: Parts,
): Promise<{ readonly restarted: boolean; readonly version: string | null }> {
  const { registry, clock, report, reinitializer, installed } = parts;
  const host = registry.state.nodes.get(node)?.hostname ?? node;
  const before = await report();
  const version = await installed();
  const isNewest = before !== null && (version === null || before.version === version);
  const isDue = restart || before?.pendingOptions !== undefined || (!isNewest && reconfigure !== true);
  if (!isDue) return { restarted: false, version: before?.version ?? null };
  const refused = (reason: string): AppError =>
    new AppError("change_refused", { what: `upgrade the replica on ${host}`, reason });
  if (!reinitializer.isManaged)
    throw refused("muster does not manage this replica's process; restart it manually");
  if (warning !== undefined) appendLog(warning);
  if (before?.takesWrites === true && to.length > 0) {
    const next = await switchOver({ replicaset, node, to: [...to] }, signal, parts);
    appendLog(`The primary is now on ${next.host}.`);
  }
  const fromMs = clock.monotonicMs();
  await reinitializer.restart();
  for (;;) {
    await clock.sleep(POLL_INTERVAL_MS, signal);
    const now = await report();
    const isNew = now !== null && now.uptimeS * 1000 <= clock.monotonicMs() - fromMs + STALE_MS;
    if (!isNew || !(await hasRejoined(node, now, parts))) continue;
    if (version !== null && now.version !== version)
      throw refused(`the replica runs version ${now.version} after its restart instead of ${version}`);
    const former = before?.version ?? now.version;
    appendLog(
      former === now.version
        ? `The replica on ${host} restarted with version ${now.version}.`
        : `The replica on ${host} now runs version ${now.version} (previously ${former}).`,
    );
    return { restarted: true, version: now.version };
  }
}

/** Whether a restarted node has caught up, so that the next one can be restarted. */
async function hasRejoined(
  node: string,
  report: EngineReport,
  { registry, kind, neighbours }: Parts,
): Promise<boolean> {
  if (report.history?.length === 0) return false;
  const set = appliedSetOf(registry.state, node);
  // The node is disabled or not in a replica set.
  if (set === undefined) return true;
  if (set.source !== undefined) return report.replication.some(isStreaming);
  const writer = registry.state.masters.get(set.uuid)?.node ?? null;
  if (writer === node) return report.takesWrites;
  const primary = writer === null ? null : await neighbours.reportOf(writer);
  return primary !== null && hasCaughtUp(kind, report, primary);
}
