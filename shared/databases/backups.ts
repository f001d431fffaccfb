import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { isOlder } from "#shared/lib/compare-versions.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { EngineStatus } from "#shared/model/engines.ts";

/** Another one takes over when the one whose turn it is has not made a backup in this time. Milliseconds. */
const TURN_MS = 15 * 60_000;
/** A set whose last backup is older than so many intervals needs somebody to look. */
const LATE = 2;
/** How long the first backup of a set may take to come: it is begun at once. Milliseconds. */
const FIRST_MS_MAX = 3 * 3_600_000;

/** A node that replicates in a set, as its host tells. */
export interface BackupSeat {
  readonly node: string;
  readonly isMaster: boolean;
  /** Whether it answers and has data. */
  readonly isWell: boolean;
  /** Whether it never takes writes by itself, as one for reports or backups. */
  readonly isSpare: boolean;
}

/**
 * How long a node waits whether others back up its set, once that is due: nodes that are there for it come first, then other replicas, the master
 * last. Milliseconds.
 */
export function backupDelayMs(seats: readonly BackupSeat[], node: string): number {
  const rankOf = (seat: BackupSeat): string =>
    [!seat.isWell, seat.isMaster, !seat.isSpare].map(Number).join("") + seat.node;
  const inTurn = seats.toSorted((a, b) => (rankOf(a) < rankOf(b) ? -1 : 1));
  const place = inTurn.findIndex((seat) => seat.node === node);
  if (place === -1) return Infinity;
  // A replica that does not answer just now may be back soon.
  const isLastResort = seats.length > 1 && inTurn[place]?.isMaster === true;
  return Math.max(place, Number(isLastResort)) * TURN_MS;
}

/** @param sinceMs when the set was first seen with data */
export function isBackupLate(
  nowMs: number,
  {
    newestMs,
    sinceMs,
    intervalMs,
  }: { readonly newestMs: number | null; readonly sinceMs: number; readonly intervalMs: number },
): boolean {
  const lateMs = LATE * intervalMs;
  const isLate =
    newestMs === null ? nowMs - sinceMs > Math.min(lateMs, FIRST_MS_MAX) : nowMs - newestMs > lateMs;
  return intervalMs > 0 && isLate;
}

/** How the backups of one set are. */
export interface SetBackups {
  /** When the newest one was made; null: there is none. */
  readonly newestMs: number | null;
  /** When making one failed last, and why; null: it has not since the newest one. */
  readonly failedMs: number | null;
  readonly error: string | null;
  /** Whether somebody has to look. */
  readonly isAlarm: boolean;
}

/** What the hosts of a set tell together: any of them may know of a backup that others do not. Null: it is switched off on all of them, or none answers. */
export function backupsTold(told: readonly NonNullable<EngineStatus["backup"]>[]): SetBackups | null {
  if (told.length === 0) return null;
  const newestMs = latest(told.map((one) => one.newestMs));
  const failures = told.filter(
    ({ error, failedMs = null }) => error !== null && (failedMs ?? 0) >= (newestMs ?? 0),
  );
  const failedMs = latest(failures.map((one) => one.failedMs ?? null));
  const error = failures.find((one) => (one.failedMs ?? null) === failedMs)?.error ?? null;
  return { newestMs, failedMs, error, isAlarm: error !== null || told.every(({ isLate }) => isLate) };
}

function latest(times: readonly (number | null)[]): number | null {
  return times.reduce((one, other) => (one === null || (other ?? 0) > one ? other : one), null);
}

const UNITS: Readonly<Record<string, number>> = {
  "": 1,
  b: 1,
  k: 1000,
  kb: 1024,
  m: 1000 ** 2,
  mb: 1024 ** 2,
  g: 1000 ** 3,
  gb: 1024 ** 3,
};

interface Taker {
  readonly engine: EngineKind;
  /** Null: it does not run. */
  readonly version: string | null;
  readonly cfg: Readonly<Record<string, unknown>>;
}

/** Why a database cannot have the data of a backup; null: nothing is known against it. */
export function unfitFor(
  { engine, engineVersion, memoryBytes }: Pick<DatabaseBackup, "engine" | "engineVersion" | "memoryBytes">,
  taker: Taker,
): string | null {
  if (engine !== taker.engine) return `it is a backup of ${engine}, and this database is a ${taker.engine}`;
  const series = (version: string): string => /\d+\.\d+/.exec(version)?.[0] ?? "0.0";
  if (taker.version !== null && isOlder(`${series(taker.version)}.0`, `${series(engineVersion)}.0`))
    return `${engine} ${series(engineVersion)} has written it, and this database runs ${series(taker.version)}: upgrade that first`;
  const { option, usual } = ENGINES[engine].memory;
  const given = bytesIn(taker.cfg[option]) ?? usual;
  if (given === null || given === 0 || given >= memoryBytes) return null;
  const needed = `${Math.ceil(memoryBytes / 2 ** 20)} MiB`;
  return `its data takes ${needed} of memory, more than ${option} lets this database have: raise that first`;
}

/** As Redis writes it, too; null: not set, or something else. */
export function bytesIn(value: unknown): number | null {
  if (typeof value === "number") return value;
  const [, number, unit = ""] = (typeof value === "string" && /^(\d+)([a-z]*)$/i.exec(value)) || [];
  const factor = UNITS[unit.toLowerCase()];
  return number === undefined || factor === undefined ? null : Number(number) * factor;
}

/**
 * Which backups of one set go: those older than that, and the oldest ones as long as the disk lacks room. The newest one always stays.
 */
export function backupsToRemove(
  backups: readonly Pick<DatabaseBackup, "id" | "at" | "bytes">[],
  { beforeMs, lacksBytes }: { readonly beforeMs: number; readonly lacksBytes: number },
): readonly string[] {
  let lacks = lacksBytes;
  return backups
    .toSorted((a, b) => a.at - b.at)
    .slice(0, -1)
    .filter(({ at, bytes }) => {
      const goes = at < beforeMs || lacks > 0;
      if (goes) lacks -= bytes;
      return goes;
    })
    .map(({ id }) => id);
}
