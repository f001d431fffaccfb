import type { EngineReport, Position } from "#shared/model/engine-status.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { shareHistory } from "#shared/model/replication-positions.ts";

/** How long a replica may lag behind its primary and remain a failover candidate. */
export const BEHIND_MS_MAX = 5000;

/** Returns whether a replica has reached the position in the primary's earlier report. */
export function hasCaughtUp(
  engine: EngineKind,
  replica: EngineReport | null,
  primary: EngineReport,
): boolean {
  return replica !== null && ENGINES[engine].comparator.reaches(replica.position, primary.position);
}

/**
 * Returns the primary's start position to store in the registry, or undefined if no update is needed. Redis counts no
 * offset until its first replica connects.
 */
export function startPositionToRecord(
  engine: EngineKind,
  { position }: EngineReport,
  known?: Position,
): Position | undefined {
  const { comparator } = ENGINES[engine];
  if (comparator.survivesCrash || comparator.progress(position) === 0) return undefined;
  return known !== undefined && shareHistory(comparator, position, known) ? undefined : position;
}

/** Tracks the replicas that were caught up with the primary within `BEHIND_MS_MAX`. */
export class InSyncReplicas {
  /** Monotonic time at which each replica was last seen caught up. */
  readonly #seenMs = new Map<string, number>();

  /** @param known Replicas that were in sync with the previous primary. */
  constructor(known: readonly string[], nowMs: number) {
    for (const node of known) this.#seenMs.set(node, nowMs);
  }

  markInSync(node: string, nowMs: number): void {
    this.#seenMs.set(node, nowMs);
  }

  inSyncAmong(nodes: readonly string[], nowMs: number): readonly string[] {
    return nodes.filter((node) => nowMs - (this.#seenMs.get(node) ?? -Infinity) <= BEHIND_MS_MAX);
  }
}
