import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { EngineRelease, EngineStatus } from "#shared/model/engine-status.ts";
import { canRead, releaseName } from "./data-formats.ts";
import { parseMemorySize } from "#shared/model/memory-size.ts";

/** How long a node has to make a due backup before the next node takes over. */
const TAKEOVER_DELAY_MS = 15 * 60_000;
const OVERDUE_INTERVALS = 2;
/** Deadline for a replica set's first backup, which starts immediately. */
const FIRST_BACKUP_MS_MAX = 3 * 3_600_000;

export interface BackupCandidate {
  readonly node: string;
  readonly isMaster: boolean;
  /** Whether the node responds, has data and is not syncing. */
  readonly isHealthy: boolean;
  /** Whether the node is never promoted automatically, such as a reporting or backup replica. */
  readonly isSpare: boolean;
}

/** Returns how long a node leaves a due backup to others. Spare replicas go first, the primary last. */
export function backupDelayMs(candidates: readonly BackupCandidate[], node: string): number {
  const rankOf = (candidate: BackupCandidate): string =>
    [!candidate.isHealthy, candidate.isMaster, !candidate.isSpare].map(Number).join("") + candidate.node;
  const ranked = candidates.toSorted((a, b) => (rankOf(a) < rankOf(b) ? -1 : 1));
  const position = ranked.findIndex((candidate) => candidate.node === node);
  if (position === -1) return Infinity;
  // The primary always waits before making a backup, since an unresponsive replica may return soon.
  const isLastResort = candidates.length > 1 && ranked[position]?.isMaster === true;
  return Math.max(position, Number(isLastResort)) * TAKEOVER_DELAY_MS;
}

/** Whether a replica set's backup is overdue. `sinceMs` is when the set was first seen with data. */
export function isBackupLate(
  nowMs: number,
  {
    newestMs,
    sinceMs,
    intervalMs,
  }: { readonly newestMs: number | null; readonly sinceMs: number; readonly intervalMs: number },
): boolean {
  const lateMs = OVERDUE_INTERVALS * intervalMs;
  const isLate =
    newestMs === null ? nowMs - sinceMs > Math.min(lateMs, FIRST_BACKUP_MS_MAX) : nowMs - newestMs > lateMs;
  return intervalMs > 0 && isLate;
}

export interface SetBackups {
  readonly newestMs: number | null;
  /** Time and cause of the last backup failure. Null if none occurred since the newest backup. */
  readonly failedMs: number | null;
  readonly error: string | null;
  /** Whether the backups need an operator's attention. */
  readonly isAlarm: boolean;
}

/**
 * Merges the backup statuses from a replica set's hosts, since each may see backups that the others do not. Returns
 * null if no responding host has backups enabled.
 */
export function mergeBackupStatuses(
  statuses: readonly NonNullable<EngineStatus["backup"]>[],
): SetBackups | null {
  if (statuses.length === 0) return null;
  const newestMs = latest(statuses.map((one) => one.newestMs));
  const failures = statuses.filter(
    ({ error, failedMs = null }) => error !== null && (failedMs ?? 0) >= (newestMs ?? 0),
  );
  const failedMs = latest(failures.map((one) => one.failedMs ?? null));
  const error = failures.find((one) => (one.failedMs ?? null) === failedMs)?.error ?? null;
  return { newestMs, failedMs, error, isAlarm: error !== null || statuses.every(({ isLate }) => isLate) };
}

function latest(times: readonly (number | null)[]): number | null {
  return times.reduce((one, other) => (one === null || (other ?? 0) > one ? other : one), null);
}

interface RestoreTarget {
  readonly engine: EngineKind;
  /** The release of the database to restore into; null if it is not running. */
  readonly release: EngineRelease | null;
  readonly cfg: Readonly<Record<string, unknown>>;
}

type BackedUp = Pick<DatabaseBackup, "engine" | "engineVersion" | "product" | "memoryBytes">;

export function whyNotRestorable(backup: BackedUp, target: RestoreTarget): string | null {
  const { engine, release } = target;
  if (engine !== backup.engine)
    return `the backup is from ${backup.engine}, but this database runs ${engine}`;
  const data = { subject: "the backup", release: releaseOfBackup(backup) };
  return (
    (release && whyUnreadable(engine, data, { name: "this database", release })) ??
    whyTooLarge(backup.memoryBytes, target, data.subject)
  );
}

export function releaseOfBackup({ engineVersion: version, product }: BackedUp): EngineRelease {
  return { version, ...(product && { product }) };
}

/** Returns why an engine cannot load the data that another release wrote, or null. */
export function whyUnreadable(
  engine: EngineKind,
  data: { readonly subject: string; readonly release: EngineRelease },
  reader: { readonly name: string; readonly release: EngineRelease },
): string | null {
  if (canRead(engine, reader.release, data.release)) return null;
  // An unknown product is the other's.
  const [writes, reads] = [
    { ...reader.release, ...data.release },
    { ...data.release, ...reader.release },
  ];
  const advice =
    writes.product === reads.product
      ? "upgrade the database first"
      : "Redis and Valkey share only the formats up to Redis 7.2 and Valkey 8";
  return `${data.subject} is in the format of ${releaseName(engine, writes)}, but ${reader.name} runs ${releaseName(engine, reads)}; ${advice}`;
}

/** @param subject What the message calls the data. */
export function whyTooLarge(
  memoryBytes: number,
  { engine, cfg }: Omit<RestoreTarget, "release">,
  subject: string,
): string | null {
  const { option, defaultBytes } = ENGINES[engine].memory;
  const given = parseMemorySize(cfg[option]) ?? defaultBytes;
  if (given === null || given === 0 || given >= memoryBytes) return null;
  const needed = `${Math.ceil(memoryBytes / 2 ** 20)} MiB`;
  return `${subject} needs ${needed} of memory, but ${option} limits this database to ${Math.floor(given / 2 ** 20)} MiB; raise the limit first`;
}
