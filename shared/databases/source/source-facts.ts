import { whyTooLarge, whyUnreadable } from "#shared/databases/backup-policy.ts";
import { DATABASES_OPTION, logicalDatabasesOf } from "#shared/databases/engines/redis/start-options.ts";
import type { EngineRelease, Position } from "#shared/model/engine-status.ts";

type Cfg = Readonly<Record<string, unknown>>;

/** Valkey tries to load any data format if this option is `relaxed`. */
export const FORMAT_CHECK_OPTION = "rdb-version-check";

/** What the external Redis that a database follows reports about itself. */
export interface SourceFacts {
  readonly release: EngineRelease;
  readonly position: Position;
  /** Where its previous replication history ended, after a failover or a restart from a dump. */
  readonly forkedAt: Position | null;
  /** The oldest offset from which it can serve a partial sync. Null without a backlog. */
  readonly backlogFrom: number | null;
  /** Its own primary, if it is a replica. */
  readonly upstream: { readonly address: string; readonly isLinked: boolean } | null;
  readonly isLoading: boolean;
  /** The changes since its last snapshot. Unlike the position, this ignores pings and published messages. */
  readonly changes: number;
  readonly savedAtS: number;
  readonly memoryBytes: number;
  /** The number of logical databases that its keys need; 0 if it is empty. */
  readonly databases: number;
}

/** Returns why a source does not have its deployment's current data, or null. */
export function whyStale({ isLoading, upstream }: SourceFacts): string | null {
  if (isLoading) return "it is loading its data";
  return upstream?.isLinked === false
    ? `it is a replica that has lost its primary ${upstream.address}`
    : null;
}

export function whyTooFewDatabases({ databases }: SourceFacts, cfg: Cfg): string | null {
  return databases > logicalDatabasesOf(cfg)
    ? `it has keys in database ${databases - 1}; add --option ${DATABASES_OPTION}=${databases}`
    : null;
}

/** Returns why a replica could not get or hold a source's data, or null. */
export function whyNotFollowable(
  facts: SourceFacts,
  { name, release, cfg }: { readonly name: string; readonly release: EngineRelease; readonly cfg: Cfg },
): string | null {
  const data = { subject: "its data", release: facts.release };
  return (
    whyStale(facts) ??
    whyTooFewDatabases(facts, cfg) ??
    (cfg[FORMAT_CHECK_OPTION] === "relaxed" ? null : whyUnreadable("redis", data, { name, release })) ??
    whyTooLarge(facts.memoryBytes, { engine: "redis", cfg }, data.subject)
  );
}
