import { BackupScheduler } from "#agent/lib/backup-store/scheduler.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { isBackupDue, isVolumeBackupDue } from "#shared/instances/backup-plans.ts";
import { DISK_TASK_TIMEOUT_MS } from "#shared/instances/job-steps.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { backupIntervalOf, backupIntervalOfVolume } from "#shared/registry/queries/backup-intervals.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { INSTANCE_WHY_CHARS_MAX, type InstanceReport } from "#shared/model/instance-reports.ts";
import { PauseTooLong } from "#agent/instances/drivers/write-pause.ts";
import { SnapshotInterrupted } from "#agent/instances/drivers/snapshot-interrupted.ts";

const CHECK_INTERVAL_MS = 10_000;
const INTERRUPTIONS_MAX = 4;
/** A backup whose pause was too long is not repeated sooner, because each attempt may pause the instance again. */
const OVERRUN_RETRY_MS = 24 * 3_600_000;
const PRUNE_INTERVAL_MS = 6 * 3_600_000;
/** The subject, besides the uuids of instances, that stands for deleting expired backups. */
const EXPIRY = "expiry";
/** How long agent shutdown waits for a running backup to thaw its guest and end. */
const STOP_MS_MAX = 2000;

interface Deps {
  readonly registry: Pick<Registry, "state" | "watch">;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  /** Returns the time of an instance's newest scheduled backup in the store. */
  readonly newestOf: (uuid: string, signal: AbortSignal) => Promise<number | null>;
  readonly backUp: (uuid: string, signal: AbortSignal) => Promise<{ readonly at: number }>;
  /** Returns why an instance's disks still wait for their final backup. */
  readonly finalErrorOf: (uuid: string) => string | undefined;
  /** Deletes expired backups, including those of instances that have been deleted or moved. */
  readonly prune: (signal: AbortSignal) => Promise<void>;
  /** Whether backups and their expiry must wait. */
  readonly isPaused: () => boolean;
  /** Called when `reportFor` changes. */
  readonly onChange: () => void;
}

/** Decides when this host's instances are backed up. A named volume counts as one here, with its ID as the UUID. */
export class BackupSchedule implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #scheduler: BackupScheduler;
  /** By instance, the time of its newest scheduled backup, and how many attempts have been cut short since. */
  readonly #known = new Map<string, { readonly newestMs: number | null; readonly interruptions: number }>();
  /** The instances whose newest backup is looked up again, because its files may have been deleted or archived. */
  #unchecked = new Set<string>();
  readonly #overruns = new Map<string, { readonly error: PauseTooLong; readonly retryMs: number }>();
  #prunedMs: number;
  #watching: Disposable | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#prunedMs = deps.clock.monotonicMs();
    this.#scheduler = new BackupScheduler(deps, {
      kind: "instance",
      subjects: () => (deps.isPaused() ? [] : [...this.#scheduled(), EXPIRY]),
      isDue: (subject, signal) => this.#isDue(subject, signal),
      backUp: (subject, signal) => (subject === EXPIRY ? this.#prune(signal) : this.#backUp(subject, signal)),
      checkIntervalMs: () =>
        deps.isPaused() || this.#scheduled().length > 0 ? CHECK_INTERVAL_MS : PRUNE_INTERVAL_MS,
      onChange: deps.onChange,
      timeoutMs: DISK_TASK_TIMEOUT_MS,
      stopMs: STOP_MS_MAX,
    });
  }

  start(): void {
    this.#watching = this.#deps.registry.watch(["instances", "volumes"], (changes) => {
      if (changes?.some(({ id }) => this.#isScheduled(id) || this.errorOf(id) !== undefined) !== false)
        this.#scheduler.wake();
    });
    this.#scheduler.start();
  }

  /** Returns why an instance's last scheduled backup failed, or undefined if it did not. */
  errorOf(uuid: string): string | undefined {
    return this.#scheduler.failureOf(uuid)?.error.slice(0, INSTANCE_WHY_CHARS_MAX).toWellFormed();
  }

  /** Returns the fields of an instance's report from which status knows about its backups. */
  reportFor(uuid: string): Pick<InstanceReport, "newestBackupAt" | "backupError"> {
    const newestMs = this.#known.get(uuid)?.newestMs;
    const isDeleted = this.#deps.registry.state.instances.get(uuid)?.deleting;
    const backupError = isDeleted ? this.#deps.finalErrorOf(uuid) : this.errorOf(uuid);
    return {
      // The time comes from the store, and an invalid one would keep the host from reporting anything.
      ...(newestMs !== undefined && {
        newestBackupAt: Number.isSafeInteger(newestMs) ? Math.max(0, newestMs ?? 0) : null,
      }),
      ...(backupError !== undefined && { backupError }),
    };
  }

  /** Forgets what is known about one instance's backups, or about all, and checks them again without delay. */
  refresh(uuid?: string): void {
    for (const remembered of [this.#known, this.#overruns])
      if (uuid === undefined) remembered.clear();
      else remembered.delete(uuid);
    this.#scheduler.retry(uuid);
  }

  /** Ends an instance's scheduled backup, if one is running. It is repeated after the instance's jobs. */
  interrupt(uuid: string, signal: AbortSignal): Promise<void> {
    return this.#scheduler.interrupt(uuid, new SnapshotInterrupted("a job needs the instance"), signal);
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#watching?.[Symbol.dispose]();
    return this.#scheduler[Symbol.asyncDispose]();
  }

  #isScheduled(uuid: string): boolean {
    const record = this.#recordOf(uuid);
    if (record?.host !== this.#deps.self) return false;
    return ("uuid" in record ? (backupIntervalOf(record) ?? 0) : backupIntervalOfVolume(record)) > 0;
  }

  #recordOf(uuid: string): Instance | Volume | undefined {
    const { instances, volumes } = this.#deps.registry.state;
    return instances.get(uuid) ?? volumes.get(uuid);
  }

  #scheduled(): string[] {
    for (const remembered of [this.#known, this.#overruns])
      for (const uuid of remembered.keys()) if (!this.#isScheduled(uuid)) remembered.delete(uuid);
    const { instances, volumes } = this.#deps.registry.state;
    return [...instances.keys(), ...volumes.keys()].filter((uuid) => this.#isScheduled(uuid));
  }

  async #isDue(uuid: string, signal: AbortSignal): Promise<boolean> {
    const { registry, self, clock, newestOf } = this.#deps;
    if (uuid === EXPIRY) return clock.monotonicMs() - this.#prunedMs >= PRUNE_INTERVAL_MS;
    if (!this.#known.has(uuid) || this.#unchecked.has(uuid)) this.#learn(uuid, await newestOf(uuid, signal));
    this.#unchecked.delete(uuid);
    const newestMs = this.#known.get(uuid)?.newestMs ?? null;
    const record = this.#recordOf(uuid);
    if (record?.host !== self) return false;
    return "uuid" in record
      ? isBackupDue(registry.state, record, newestMs, clock.now())
      : isVolumeBackupDue(registry.state, record, newestMs, clock.now());
  }

  async #backUp(uuid: string, signal: AbortSignal): Promise<void> {
    const { clock, backUp } = this.#deps;
    const [record, known] = [this.#recordOf(uuid), this.#known.get(uuid)];
    if (record === undefined || known === undefined) return;
    const overrun = this.#overruns.get(uuid);
    if (overrun !== undefined && clock.monotonicMs() < overrun.retryMs) throw overrun.error;
    try {
      this.#learn(uuid, (await backUp(uuid, signal)).at);
    } catch (error) {
      if (error instanceof PauseTooLong)
        this.#overruns.set(uuid, { error, retryMs: clock.monotonicMs() + OVERRUN_RETRY_MS });
      // A backup that a stop, restart or move of the instance has cut short is at first repeated without a warning.
      const isInterrupted = error instanceof SnapshotInterrupted || this.#recordOf(uuid) !== record;
      this.#known.set(uuid, { ...known, interruptions: known.interruptions + 1 });
      if (!isInterrupted || known.interruptions >= INTERRUPTIONS_MAX) throw error;
    }
  }

  #learn(uuid: string, newestMs: number | null): void {
    this.#known.set(uuid, { newestMs, interruptions: 0 });
    this.#deps.onChange();
  }

  #prune(signal: AbortSignal): Promise<void> {
    // Backups can also vanish from the store.
    this.#known.clear();
    this.#prunedMs = this.#deps.clock.monotonicMs();
    this.#unchecked = new Set(this.#known.keys());
    return this.#deps.prune(signal);
  }
}
