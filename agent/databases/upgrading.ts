import { Value } from "typebox/value";

import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { hasAll } from "#shared/databases/heirs.ts";
import { CopyUpgrade } from "#shared/databases/upgrading.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineReport } from "#shared/model/engines.ts";
import { appliedSetOf } from "#shared/registry/queries/configuration.ts";
import type { Neighbours } from "./neighbours.ts";
import type { Renewal } from "./renewal.ts";
import { handOver } from "./switching.ts";

const LOOK_EVERY_MS = 300;
/** Tolerance for the age of a database's report when checking its uptime. */
const STALE_MS = 3000;

interface Parts {
  readonly registry: Pick<Registry, "state" | "submit" | "watch">;
  readonly clock: Clock;
  readonly kind: EngineKind;
  readonly report: () => Promise<EngineReport | null>;
  readonly renewal: Pick<Renewal, "restart" | "isManaged">;
  readonly neighbours: Pick<Neighbours, "reportOf">;
  /** Returns the engine version that a restart would run, or null if unknown. */
  readonly installed: () => Promise<string | null>;
}

export function upgradeFor(task: HostTask, parts: Parts): Promise<unknown> {
  return upgradeCopy(Value.Parse(CopyUpgrade, task.params), task, parts);
}

/** Upgrades stored data to the running engine version, if this database is the primary. */
export async function completeFor({
  report,
  completeUpgrade,
}: Pick<Parts, "report"> & { readonly completeUpgrade: (() => Promise<void>) | null }): Promise<null> {
  if (completeUpgrade !== null && (await report())?.takesWrites === true) await completeUpgrade();
  return null;
}

/** Restarts a database with the installed engine version, unless it already runs it. Resolves once it is in sync. */
async function upgradeCopy(
  { replicaset, node, restart, to, warning }: CopyUpgrade,
  { signal, tell }: Pick<HostTask, "signal" | "tell">,
  parts: Parts,
): Promise<{ readonly restarted: boolean; readonly version: string | null }> {
  const { registry, clock, report, renewal, installed } = parts;
  const host = registry.state.nodes.get(node)?.hostname ?? node;
  const before = await report();
  const version = await installed();
  const isNewest = before !== null && (version === null || before.version === version);
  if (isNewest && !restart) return { restarted: false, version: before.version };
  const refused = (reason: string): AppError =>
    new AppError("change_refused", { what: `upgrade the copy on ${host}`, reason });
  if (!renewal.isManaged) throw refused("muster does not run it: restart it yourself");
  if (warning !== undefined) tell(warning);
  if (before?.takesWrites === true && to.length > 0) {
    const next = await handOver({ replicaset, node, to: [...to] }, signal, parts);
    tell(`${next.host} takes the writes now.`);
  }
  const fromMs = clock.monotonicMs();
  await renewal.restart();
  for (;;) {
    await clock.sleep(LOOK_EVERY_MS, signal);
    const now = await report();
    const isNew = now !== null && now.uptimeS * 1000 <= clock.monotonicMs() - fromMs + STALE_MS;
    if (!isNew || !(await isBack(node, now, parts))) continue;
    if (version !== null && now.version !== version)
      throw refused(`it runs ${now.version} after its restart, and not ${version}`);
    const former = before?.version ?? now.version;
    tell(
      former === now.version
        ? `${host} has restarted with ${now.version}.`
        : `${host} runs ${now.version} now, and ran ${former} before.`,
    );
    return { restarted: true, version: now.version };
  }
}

/** Whether a restarted node has caught up, so that the next one can be restarted. */
async function isBack(
  node: string,
  report: EngineReport,
  { registry, kind, neighbours }: Parts,
): Promise<boolean> {
  if (report.history?.length === 0) return false;
  const set = appliedSetOf(registry.state, node);
  // The node is disabled or not in a replica set.
  if (set === undefined) return true;
  const writer = registry.state.masters.get(set.uuid)?.node ?? null;
  if (writer === node) return report.takesWrites;
  const master = writer === null ? null : await neighbours.reportOf(writer);
  return master !== null && hasAll(kind, report, master);
}
