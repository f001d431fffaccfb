import type { EngineReport, EngineStatus } from "#shared/model/engine-status.ts";
import { isSyncing, whyNotReady } from "./ha/readiness.ts";
import { STABLE_MS } from "./ha/timing.ts";

// Replicas resync one at a time, so that the primary never has the only copy that runs. A replica first shows its claim in
// its status, and then reads the others'. Of two that claim together, at least one therefore sees the other.

export const ANOTHER_RESYNCS = "it keeps its data until another replica has finished its own resync";

/** `contested`: a replica that must give way has yet to notice. One that does not respond blocks no other. */
export function turnOf(
  uuid: string,
  others: readonly (EngineStatus | null)[],
): "own" | "other" | "contested" {
  const claims = others.filter((one) => one !== null && one.resync === "claimed");
  // The report also covers a replica whose agent has restarted.
  const isTaken = others.some((one) => one?.resync === "running" || one?.report?.sync?.phase === "receiving");
  if (isTaken || claims.some((one) => one !== null && one.uuid < uuid)) return "other";
  return claims.length === 0 ? "own" : "contested";
}

/** A resync that is under way. */
export interface Turn {
  /** When it last made progress. */
  readonly activeMs: number;
  /** The most bytes that any attempt has reached, by phase. */
  readonly bytes: Readonly<Record<string, number>>;
}

/** Returns null once the replica is ready. A resync that is stuck, or keeps starting over, loses its turn too. */
export function turnAfter(turn: Turn, report: EngineReport | null, nowMs: number): Turn | null {
  if (whyNotReady(report) === null || report?.takesWrites === true) return null;
  const { sync } = report ?? {};
  if (sync !== undefined && sync.bytes > (turn.bytes[sync.phase] ?? -1))
    return { activeMs: nowMs, bytes: { ...turn.bytes, [sync.phase]: sync.bytes } };
  if (report !== null && sync === undefined && isSyncing(report)) return { ...turn, activeMs: nowMs };
  return nowMs - turn.activeMs > STABLE_MS ? null : turn;
}
