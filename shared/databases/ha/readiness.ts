import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { isStreaming, type EngineReport } from "#shared/model/engine-status.ts";

// A replica is ready when it can serve reads, confirm writes and take over. Jobs ask `whyNotReady` directly. The
// primary's agent records the results in the registry, for planning, the write quorum and the read port.

export interface NotReady {
  /** Phrased to follow the replica's name. */
  readonly reason: string;
  /**
   * `syncing`: it is getting its data. `lagging`: it has data, and is catching up. `unreachable`: it may only have lost
   * contact for a moment. `stopped`: waiting does not help.
   */
  readonly state: "syncing" | "lagging" | "unreachable" | "stopped";
}

/**
 * Returns why a replica is not ready, or null.
 *
 * @param isCaughtUp See `hasCaughtUp`. A caller that does not know the primary's position omits it.
 */
export function whyNotReady(report: EngineReport | null, isCaughtUp = true): NotReady | null {
  if (report === null) return { reason: "is not responding", state: "unreachable" };
  if (report.isRestarting === true) return { reason: "is restarting", state: "syncing" };
  if (isLoading(report)) return { reason: "is loading its data", state: "syncing" };
  if (report.diverged === true) return { reason: "has diverged from the primary", state: "stopped" };
  if (isInFullSync(report)) return { reason: "is receiving a full sync", state: "syncing" };
  if (!report.replication.some(isStreaming)) {
    const hasNeverSynced = report.restored === true || report.isSyncPaused === true;
    return { reason: "is not replicating", state: hasNeverSynced ? "stopped" : "unreachable" };
  }
  if (report.lacksAof === true) return { reason: "is writing its append-only file", state: "syncing" };
  return isCaughtUp ? null : { reason: "has not caught up", state: "lagging" };
}

/**
 * Returns why a replica may give errors or wrong results, phrased to follow its name; or null. It still confirms writes,
 * but serves no reads and is not promoted.
 */
export function flawOf({ damage, hasOtherCollation }: EngineReport): string | null {
  if (damage !== undefined) return `has damaged data: ${damage}`;
  return hasOtherCollation === true ? "is on a host that may sort text differently" : null;
}

/** Whether a replica is still getting its data, which a backup would have to wait for. */
export function isSyncing(report: EngineReport): boolean {
  return !report.takesWrites && whyNotReady(report)?.state === "syncing";
}

/** Whether a database is loading its data. It then serves no client, and its position means nothing. */
export function isLoading(report: EngineReport | null): boolean {
  return report?.history?.length === 0;
}

/** Returns whether a replica has reached the position in the primary's earlier report. */
export function hasCaughtUp(
  engine: EngineKind,
  replica: EngineReport | null,
  primary: Pick<EngineReport, "position">,
): boolean {
  if (replica === null || isLoading(replica)) return false;
  return ENGINES[engine].comparator.reaches(replica.position, primary.position);
}

/** A Tarantool has no uuid until it has joined. A Redis's link is down without an error. */
export function isInFullSync({ configured, uuid, replication }: EngineReport): boolean {
  return (
    (configured && uuid === null) ||
    replication.some(({ state, error }) => state === "down" && error === null)
  );
}
