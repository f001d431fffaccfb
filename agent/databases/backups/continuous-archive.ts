import type { ArchiveDriver, LogNeed, LogState } from "#agent/databases/engines/archive-interface.ts";
import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import { readKeys } from "#agent/lib/backup-store/encryption.ts";
import { BackupScheduler } from "#agent/lib/backup-store/scheduler.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";
import type { DatabaseBackupSetting, SetBackupStatus } from "#agent/ports/database-backups.ts";
import { isBackupLate } from "#shared/databases/backup-policy.ts";
import { lockOf } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { settingsOf } from "#shared/databases/settings-recorded-in-backups.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import type { LogPosition } from "#shared/model/log-archive.ts";
import { newBackupId } from "#shared/registry/queries/backup-ids.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { backupOfJob } from "#shared/registry/queries/usable-backups.ts";
import { BackupSeries, type ArchiveDeps } from "./backup-series.ts";
import { LogShipper } from "./log-shipper.ts";

const ROUND_MS = 2000;
const RETRY_MS = 10_000;
const CHECK_INTERVAL_MS = 60_000;
const FLUSH_POLL_MS = 50;
/** How long a new backup waits for the log of the one before, so that their spans meet. */
const OVERLAP_MS_MAX = 60_000;
/** A round that takes longer is reported, as a share that hangs gives no error. */
const STALL_MS = 180_000;
const BACKUP_MS_MAX = 24 * 3_600_000;
/** How long agent shutdown waits. A hung store must not delay the handover of primaries. */
const STOP_MS_MAX = 500;

export interface ArchivedDatabase {
  readonly uuid: string;
  readonly name: string;
  readonly kind: EngineKind;
  readonly driver: ArchiveDriver;
  readonly report: () => Promise<EngineReport | null>;
}

/** Backs up a local replica's database while it is the primary, and stores its log. See shared/model/log-archive.ts. */
export class ContinuousArchive implements AsyncDisposable {
  readonly #deps: ArchiveDeps;
  readonly #database: ArchivedDatabase;
  readonly #setting: DatabaseBackupSetting;
  readonly #series: BackupSeries;
  readonly #loop: Loop;
  readonly #scheduler: BackupScheduler;
  readonly #stop = new AbortController();
  readonly #sinceMs: number;
  #queue: Promise<unknown> = Promise.resolve();
  /** The end of the log when this replica was last seen as the primary. Null while it is a standby. */
  #end: LogPosition | null = null;
  #isBackingUp = false;
  #shipper: LogShipper | null = null;
  /** Whether the store has no backup whose log this primary can continue. */
  #lacksBackup = false;
  /** The time up to which a caller waits for the log. */
  #neededMs = 0;
  /** The monotonic time at which the current round began. */
  #roundMs = Infinity;
  #failure: { readonly error: string; readonly atMs: number } | null = null;

  constructor(deps: ArchiveDeps, database: ArchivedDatabase, setting: DatabaseBackupSetting) {
    const { clock, log } = deps;
    this.#deps = deps;
    this.#database = database;
    this.#setting = setting;
    this.#series = new BackupSeries(deps, database.uuid, setting);
    this.#sinceMs = clock.now();
    this.#loop = new Loop(
      deps,
      (signal) => this.#runRound(signal).finally(() => (this.#roundMs = Infinity)),
      {
        retryMs: RETRY_MS,
        onError: (err) => {
          // A server that does not respond is an issue of its own.
          if (err instanceof EngineUnreachable) return;
          if (this.#failure === null) log.warn({ err }, "failed to archive a database's log");
          this.#failure = { error: errorMessage(err), atMs: clock.now() };
        },
      },
    );
    this.#scheduler = new BackupScheduler(deps, {
      kind: "database",
      subjects: () => [database.uuid],
      isDue: async () => this.#isBackupDue(),
      backUp: (_, signal) => this.#enqueue(async () => this.#isBackupDue() && this.#backUp(null, signal)),
      checkIntervalMs: () => (this.#lacksBackup ? ROUND_MS : CHECK_INTERVAL_MS),
      firstRetryMs: RETRY_MS,
      timeoutMs: BACKUP_MS_MAX,
    });
  }

  start(): void {
    this.#loop.start();
    this.#scheduler.start();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort();
    const stopped = [this.#loop[Symbol.asyncDispose](), this.#scheduler[Symbol.asyncDispose](), this.#queue];
    await raceTimeout(this.#deps.clock, STOP_MS_MAX, Promise.all(stopped));
  }

  /** Undefined if the database needs no backups. */
  get status(): SetBackupStatus | undefined {
    const [intervalMs, nowMs] = [this.#intervalMs, this.#deps.clock.now()];
    const error = this.#timeline === null ? null : this.#error;
    if (intervalMs === 0 || (!this.#series.isKnown && error === null)) return undefined;
    const [newestMs, ownMs] = [this.#series.newest?.at ?? null, this.#series.newestLocal?.at ?? null];
    const isLate = isBackupLate(nowMs, { newestMs, sinceMs: this.#sinceMs, intervalMs });
    return { newestMs, ownMs, isLate, error, ...(error !== null && { failedMs: nowMs }) };
  }

  /** Takes a backup. Idempotent per job. */
  take(job: number, signal: AbortSignal): Promise<DatabaseBackup> {
    return this.#enqueue(async () => {
      const existing = backupOfJob(this.#deps.registry.state, await this.#series.list(signal), job);
      return existing ?? this.#backUp(job, signal);
    });
  }

  /**
   * Waits until the store has every commit so far. Returns why it has not, or null. Never rejects.
   *
   * @param awaitsBackup Whether to wait for a new backup too, if no log can be continued.
   */
  async flush(timeoutMs: number, awaitsBackup = true): Promise<string | null> {
    const { clock } = this.#deps;
    const [neededMs, deadlineMs] = [clock.now(), clock.monotonicMs() + timeoutMs];
    if (this.#intervalMs === 0) return "the database has no scheduled backups";
    if ((await this.#database.driver.inspect().catch(() => null)) === null)
      return "the primary is unavailable";
    this.#neededMs = neededMs;
    this.#loop.wake();
    while ((this.#shipper?.untilMs ?? 0) < neededMs) {
      if (this.#failure !== null && this.#failure.atMs > neededMs) return this.#failure.error;
      if (this.#lacksBackup && (!awaitsBackup || !this.#isBackupDue() || this.#cause !== null))
        return this.#cause ?? "it has no backup";
      if (clock.monotonicMs() >= deadlineMs || this.#stop.signal.aborted)
        return this.#cause ?? "the archive is behind";
      await clock.sleep(FLUSH_POLL_MS);
    }
    return null;
  }

  get #timeline(): number | null {
    return this.#end?.history.timeline ?? null;
  }

  get #set() {
    return appliedSetOf(this.#deps.registry.state, this.#database.uuid);
  }

  /** 0 if nothing is stored unasked, as in a rehearsal. */
  get #intervalMs(): number {
    const { refusal, isProvisional, intervalMs } = this.#setting;
    if (this.#set === undefined || refusal !== undefined || isProvisional === true) return 0;
    return this.#set.backupIntervalH === undefined ? intervalMs : this.#set.backupIntervalH * 3_600_000;
  }

  /** Why the log or a backup cannot be stored. */
  get #cause(): string | null {
    const ofBackup = this.#scheduler.failureOf(this.#database.uuid);
    const isCurrent = ofBackup !== undefined && ofBackup.atMs >= (this.#series.newest?.at ?? 0);
    return this.#logFailure ?? (isCurrent ? ofBackup.error : null);
  }

  get #logFailure(): string | null {
    const isStalled = this.#deps.clock.monotonicMs() - this.#roundMs > STALL_MS;
    return this.#failure?.error ?? (isStalled ? `${this.#deps.store.location} is too slow, or hangs` : null);
  }

  get #error(): string | null {
    const [shipper, cause] = [this.#shipper, this.#cause];
    if (shipper === null || (this.#logFailure === null && shipper.ended !== "gap")) return cause;
    const since = isoSeconds(epochMs(shipper.untilMs));
    const effect =
      shipper.ended === "gap"
        ? `its archive has a gap from ${since} until the next backup, because the primary had to discard its log`
        : `its writes since ${since} are not archived`;
    return cause === null ? effect : `${effect}: ${cause}`;
  }

  #isBackupDue(): boolean {
    const { registry, clock } = this.#deps;
    const { isKnown, newest } = this.#series;
    if (this.#intervalMs === 0 || this.#timeline === null || !isKnown) return false;
    if (newest !== undefined) return this.#lacksBackup || clock.now() >= newest.at + this.#intervalMs;
    // A database that is being created may have yet to get its data.
    const { object } = lockOf(this.#set?.uuid ?? "");
    return !liveJobs(registry.state).some(({ locks }) => locks.some((one) => one.object === object));
  }

  async #runRound(signal: AbortSignal): Promise<number> {
    const { clock } = this.#deps;
    this.#retainLog();
    if (this.#intervalMs === 0) return ROUND_MS;
    const stateMs = clock.now();
    const state = await this.#database.driver.inspect().catch((error: unknown) => {
      if (error instanceof EngineUnreachable) return null;
      throw error;
    });
    const [before, timeline] = [this.#timeline, state?.end.history.timeline ?? null];
    this.#end = state?.end ?? null;
    if (timeline !== before) {
      [this.#shipper, this.#lacksBackup] = [null, false];
      // Another primary may have stored backups and batches meanwhile.
      if (timeline !== null) this.#series.invalidate();
    }
    this.#roundMs = clock.monotonicMs();
    // The log goes on while the listing fails, so that a gap is noticed.
    if (this.#series.isKnown && state !== null) await this.#ship(state, stateMs, signal);
    const wasKnown = this.#series.isKnown;
    await this.#series.refresh(signal);
    // While a backup fails for its store, the listing shows when another attempt is worthwhile.
    if (state !== null && this.#scheduler.failureOf(this.#database.uuid) !== undefined && this.#lacksBackup)
      await this.#series.list(signal);
    if (this.#failure !== null) this.#scheduler.retry();
    this.#failure = null;
    if (!wasKnown) return 0;
    return this.#lacksBackup && this.#cause !== null ? RETRY_MS : ROUND_MS;
  }

  #retainLog(): void {
    this.#database.driver.retain(this.#need);
  }

  get #need(): LogNeed {
    const { refusal, isProvisional } = this.#setting;
    // A backup's log begins where its copy ends, however long its upload takes.
    if (this.#isBackingUp && this.#intervalMs !== 0) return "unknown";
    if (refusal === undefined && (isProvisional === true || this.#set === undefined)) return "unknown";
    if (this.#intervalMs === 0) return "nothing";
    const [end, shipper] = [this.#end, this.#shipper];
    if (end === null || !this.#series.isKnown) return "unknown";
    if (this.#lacksBackup) return { timeline: end.history.timeline, lsn: end.lsn };
    const lsn = shipper?.backup === this.#series.continuable?.id ? (shipper?.resumeLsnOf(end) ?? null) : null;
    return lsn === null ? "unknown" : { timeline: end.history.timeline, lsn };
  }

  async #ship(state: LogState, stateMs: number, signal: AbortSignal): Promise<void> {
    const backup = this.#series.continuable;
    if (backup?.id !== this.#shipper?.backup) this.#shipper = await this.#shipperOf(backup, signal);
    await this.#shipper?.ship(state, { stateMs, neededMs: this.#neededMs }, signal);
    // A backup may have been stored meanwhile.
    const lacksBackup = this.#shipper?.ended !== null && backup?.id === this.#series.continuable?.id;
    if (lacksBackup && !this.#lacksBackup) {
      if (this.#shipper?.ended === "gap")
        this.#deps.log.warn({ backup: backup?.id }, "a database's archive has a gap");
      this.#scheduler.retry();
    }
    this.#lacksBackup = lacksBackup;
  }

  async #shipperOf(backup: BackupSeries["continuable"], signal: AbortSignal): Promise<LogShipper | null> {
    if (backup?.log === undefined) return null;
    if (backup.log.generation !== ((await this.#requireReport()).generation?.index ?? 0)) return null;
    return new LogShipper(
      {
        driver: this.#database.driver,
        save: (...args) => this.#series.saveBatch(...args),
        onStored: () => this.#retainLog(),
      },
      { backup, start: backup.log.end, last: await this.#series.lastBatchOf(backup, signal) },
    );
  }

  async #requireReport(): Promise<EngineReport> {
    const report = await this.#database.report();
    if (report === null) throw new EngineUnreachable("the database did not respond");
    return report;
  }

  async #backUp(job: number | null, canceled: AbortSignal): Promise<DatabaseBackup> {
    const { registry, self, clock, log, store } = this.#deps;
    const { uuid, name, kind, driver } = this.#database;
    const { refusal, encryptionKeyFile } = this.#setting;
    const [signal, replicaset] = [AbortSignal.any([canceled, this.#stop.signal]), this.#set?.uuid];
    if (refusal !== undefined) throw new Error(refusal);
    if (replicaset === undefined) throw new Error("the database is not in a replica set");
    // A copy is not worth making for a store or a key that cannot be read.
    const taken = new Set((await this.#series.list(signal)).map(({ id }) => id));
    if (encryptionKeyFile !== undefined) await readKeys(encryptionKeyFile);
    const { version: engineVersion, position, generation, dataBytes = 0 } = await this.#requireReport();
    this.#isBackingUp = true;
    using _backingUp = { [Symbol.dispose]: () => void (this.#isBackingUp = false) };
    this.#retainLog();
    await using spool = await driver.backUp(signal);
    const [at, host] = [clock.now(), nameOf(registry.state, self)];
    if (this.#shipper?.ended === null) await this.flush(OVERLAP_MS_MAX, false);
    const id = newBackupId(registry.state, { at, host, node: name }, taken);
    const settings = settingsOf(registry.state, uuid, kind);
    const origin = { version: 1, id, replicaset, job, node: name, host, at, position } as const;
    const content = { engine: kind, engineVersion, checked: "read", memoryBytes: 0 } as const;
    const start = { end: spool.end, generation: generation?.index ?? 0, dataBytes };
    const manifest = { ...origin, ...content, log: start, ...(settings && { settings }) };
    const backup = await this.#series.saveBackup({ ...spool, manifest }, signal);
    log.info({ id, bytes: backup.bytes, place: store.location }, "backed up a replica set");
    this.#lacksBackup = false;
    this.#loop.wake();
    return backup;
  }

  #enqueue<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(work);
    this.#queue = result.catch(() => undefined);
    return result;
  }
}
