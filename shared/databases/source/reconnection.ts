import { backoffMs } from "#shared/lib/backoff.ts";
import type { EngineRelease, Position } from "#shared/model/engine-status.ts";
import { allowsPartialSync, continuesFrom } from "#shared/databases/engines/redis/replication-stream.ts";
import { whyNotFollowable, type SourceFacts } from "./source-facts.ts";

/** The wait between full syncs, each of which forks the source and transfers all its data. */
const RETRY_MS = { first: 5000, max: 600_000 };

/** A replica that has no link to its source. */
export interface Follower {
  readonly release: EngineRelease;
  readonly cfg: Readonly<Record<string, unknown>>;
  /** Where its data ends in the source's stream. Null if it has no keys to lose. */
  readonly position: Position | null;
  /** Whether it would ask for a partial sync from that position, and has not tried yet. */
  readonly canResume: boolean;
  /** The full syncs that it has attempted since its link was last stable. */
  readonly fullSyncs: number;
  /** The time since its link or its last attempt ended. */
  readonly idleMs: number;
}

type Reconnection = { readonly sync: "partial" | "full" } | { readonly obstacle: string };

/** Decides whether a replica may connect to its source, which can then replace its data. */
export function planReconnection(facts: SourceFacts, follower: Follower): Reconnection {
  const { position, canResume, fullSyncs, idleMs } = follower;
  const obstacle =
    whyNotFollowable(facts, { ...follower, name: "this replica" }) ??
    (position === null ? null : whyNotContinued(facts, position));
  if (obstacle !== null) return { obstacle };
  if (canResume && position !== null && allowsPartialSync(facts, position)) return { sync: "partial" };
  const waitMs = fullSyncs === 0 ? 0 : backoffMs(fullSyncs - 1, RETRY_MS.first, RETRY_MS.max);
  if (idleMs >= waitMs) return { sync: "full" };
  return {
    obstacle: `attempt ${fullSyncs} to sync did not last, so the next one waits ${waitMs / 1000} s; see the logs of both Redis servers, and check that the source's client-output-buffer-limit for replicas holds the writes during a sync`,
  };
}

/** Returns why a source may lack data that a replica at this position has, or null. */
export function whyNotContinued(facts: SourceFacts, position: Position): string | null {
  if (continuesFrom(facts, position)) return null;
  const keep = "`muster databases cutover NAME --force` continues with the replicas' data";
  return facts.databases === 0
    ? `it has lost all its data, so the replica keeps its own; ${keep}`
    : `its history has changed, as after a restart or a failover, so the replica keeps its data; \`muster databases resync HOST:NAME\` for each replica takes the source's data, and ${keep}`;
}
