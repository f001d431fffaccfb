import { Value } from "typebox/value";

import type { HostedEngine } from "#agent/databases/engines/engine-hosting-interface.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { canRead } from "#shared/databases/data-formats.ts";
import { assignmentOf } from "#shared/databases/ha/desired-replication-role.ts";
import { hasCaughtUp } from "#shared/databases/ha/readiness.ts";
import { PROMOTION_MS, RETRY_MS, STABLE_MS } from "#shared/databases/ha/timing.ts";
import { readyMajorityOf } from "#shared/databases/ha/write-quorum.ts";
import { ReplicaUpgradeParams } from "#shared/databases/plans/upgrade-engine.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { awaitOthers, readinessCheck, requireReady, type ReadinessParts } from "./await-ready.ts";
import type { Reinitializer } from "#agent/databases/data/replica-reinitializer.ts";
import { awaitReport, switchOver } from "./switchover.ts";
import { hostnameOfNode } from "#shared/registry/queries/databases.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";

interface Parts extends ReadinessParts {
  readonly registry: Pick<Registry, "state" | "submit" | "watch">;
  readonly clock: Clock;
  readonly report: () => Promise<EngineReport | null>;
  readonly reinitializer: Pick<Reinitializer, "restart" | "isManaged">;
  /** Returns the engine version that a restart would run, or null if unknown. */
  readonly installed: () => Promise<string | null>;
}

interface UpgradeParts extends Parts {
  /** Names the programs and libraries that the replica runs although they were replaced. */
  readonly replacedFiles: () => Promise<readonly string[]>;
}

export function runUpgradeTask(task: HostTask, parts: UpgradeParts): Promise<unknown> {
  return upgradeReplica(Value.Parse(ReplicaUpgradeParams, task.params), task, parts);
}

/** Upgrades stored data to the running engine version, if this database is the primary and no replica is older. */
export async function runCompleteUpgradeTask(
  { params, appendLog }: HostTask,
  {
    registry,
    kind,
    neighbours,
    report,
    completeUpgrade,
    openLogins,
  }: Parts & Pick<HostedEngine, "completeUpgrade"> & { readonly openLogins: DecryptLogins },
): Promise<null> {
  const own = await report();
  if (completeUpgrade === null || own?.takesWrites !== true) return null;
  const node = String(params["node"]);
  const { nodes = [] } = appliedSetOf(registry.state, node) ?? {};
  const reports = await Promise.all(nodes.map(({ uuid }) => neighbours.reportOf(uuid)));
  if (reports.every((other) => other === null || canRead(kind, other, own)))
    await completeUpgrade({
      isReconfiguration: params["reconfigure"] === true,
      desired: () => assignmentOf(registry.state, node, openLogins)?.desiredState(node) ?? undefined,
      appendLog,
    });
  else appendLog("The data keeps its format, because a replica still runs an older version.");
  return null;
}

/** Restarts a database with the installed engine and libraries, unless nothing would change. Resolves once it is ready. */
async function upgradeReplica(
  { replicaset, node, restart, reconfigure, to, warning }: ReplicaUpgradeParams,
  task: HostTask,
  parts: UpgradeParts,
): Promise<{ readonly restarted: boolean; readonly version: string | null }> {
  const { signal, appendLog } = task;
  const { registry, report, reinitializer, installed } = parts;
  const host = hostnameOfNode(registry.state, node);
  const before = await report();
  const version = await installed();
  const isNewest = before !== null && (version === null || before.version === version);
  const isDue = restart || before?.pendingOptions !== undefined || (!isNewest && reconfigure !== true);
  const replaced = isDue || reconfigure === true ? [] : await parts.replacedFiles();
  if (!isDue && replaced.length === 0) return { restarted: false, version: before?.version ?? null };
  const refused = (reason: string): AppError =>
    new AppError("change_refused", { what: `upgrade the replica on ${host}`, reason });
  if (!reinitializer.isManaged)
    throw refused("muster does not manage this replica's process; restart it manually");
  const { hasStorageFields } = ENGINES[parts.kind];
  if (hasStorageFields && version === null)
    throw refused("its data's major version is no longer installed; `muster status` names the package");
  const inheritsLimits = hasStorageFields && before?.pendingOptions !== undefined;
  if (inheritsLimits) await awaitPrimaryLimits(replicaset, task, parts);
  const obstacle = await awaitRedundancy(node, task, parts);
  if (warning !== undefined) appendLog(warning);
  else if (obstacle !== null) throw refused(obstacle);
  if (to.length > 0 && (await awaitReport(parts, signal))?.takesWrites === true) {
    const next = await switchOver({ replicaset, node, to: [...to] }, signal, parts);
    appendLog(`The primary is now on ${next.host}.`);
  }
  await reinitializer.restart();
  await requireReady(node, task, parts);
  const after = await report();
  const running = after?.version ?? version;
  if (inheritsLimits && after?.pendingOptions !== undefined)
    appendLog(
      `The replica on ${host} still has the former ${after.pendingOptions.join(", ")}; \`muster databases upgrade\` restarts it again.`,
    );
  if (version !== null && running !== version)
    throw refused(`the replica runs version ${running} after its restart instead of ${version}`);
  const former = before?.version ?? running;
  appendLog(
    former === running
      ? `The replica on ${host} restarted with version ${running}${replaced.length === 0 ? "" : ` and the installed ${replaced.join(", ")}`}.`
      : `The replica on ${host} now runs version ${running} (previously ${former}).`,
  );
  return { restarted: true, version: running };
}

/**
 * A primary lowers its limits by restarting in place, and a replica starts with the old ones until it has replayed
 * that. Waits for both, but not for long: a replica that cannot catch up may need the restart.
 */
async function awaitPrimaryLimits(replicaset: string, { signal }: HostTask, parts: Parts): Promise<void> {
  const { registry, clock, kind, neighbours, report } = parts;
  const deadlineMs = clock.monotonicMs() + STABLE_MS;
  let target: EngineReport | null = null;
  while (clock.monotonicMs() < deadlineMs) {
    const writer = registry.state.masters.get(replicaset)?.node ?? null;
    if (target?.takesWrites !== true) target = writer === null ? null : await neighbours.reportOf(writer);
    const hasReceived = target?.takesWrites === true && hasCaughtUp(kind, await report(), target);
    // A position counts what a replica has received, so it needs another moment to replay.
    await clock.sleep(RETRY_MS, signal);
    if (hasReceived) return;
  }
}

/** Waits for the replicas that are syncing. Returns why a restart of this one would still stop writes, or null. */
async function awaitRedundancy(node: string, task: HostTask, parts: Parts): Promise<string | null> {
  const own = await readinessCheck(node, parts)();
  if (own !== null && own.state !== "lagging" && (await parts.report())?.takesWrites !== true) return null;
  const faults = await awaitOthers(node, task, parts, PROMOTION_MS);
  const { state } = parts.registry;
  const set = appliedSetOf(state, node);
  if (set?.promise !== "safe" || faults.length === 0) return null;
  const remaining = set.nodes.filter(({ off }) => !off).length - faults.length - 1;
  if (remaining >= readyMajorityOf(set, state.masters.get(set.uuid))) return null;
  return `writes would stop, because ${faults.join(", and ")}`;
}
