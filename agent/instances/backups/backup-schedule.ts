import { SnapshotInterrupted } from "#agent/instances/drivers/qemu/disk-snapshots.ts";
import { BackupScheduler } from "#agent/lib/backup-store/scheduler.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { isBackupDue } from "#shared/instances/backup-plans.ts";
import { DISK_TASK_TIMEOUT_MS } from "#shared/instances/job-steps.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { INSTANCE_WHY_CHARS_MAX } from "#shared/model/instance-reports.ts";

const CHECK_INTERVAL_MS = 10_000;
const INTERRUPTIONS_MAX = 4;
const PRUNE_INTERVAL_MS = 6 * 3_600_000;
/** The subject, besides the uuids of VMs, that stands for deleting expired backups. */
const EXPIRY = "expiry";
/** How long agent shutdown waits for a running backup to thaw its guest and end. */
const STOP_MS_MAX = 2000;

interface Deps {
  readonly registry: Pick<Registry, "state" | "watch">;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  /** Returns the time of a VM's newest scheduled backup in the store. */
  readonly newestOf: (uuid: string, signal: AbortSignal) => Promise<number | null>;
  readonly backUp: (instance: Instance, signal: AbortSignal) => Promise<{ readonly at: number }>;
  /** Deletes expired backups, including those of VMs that have been deleted or moved. */
  readonly prune: (signal: AbortSignal) => Promise<void>;
  /** Whether backups and their expiry must wait. */
  readonly isPaused: () => boolean;
  /** Called when `errorOf` changes. */
  readonly onChange: () => void;
}

/** Decides when this host's VMs are backed up. */
export class BackupSchedule implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #scheduler: BackupScheduler;
  /** By VM, the time of its newest scheduled backup, and how many attempts have been cut short since. */
  readonly #known = new Map<string, { readonly newestMs: number | null; readonly interruptions: number }>();
  #prunedMs: number;
  #watching: Disposable | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#prunedMs = deps.clock.monotonicMs();
    this.#scheduler = new BackupScheduler(deps, {
      kind: "VM",
      subjects: () => (deps.isPaused() ? [] : [...this.#scheduledVms(), EXPIRY]),
      isDue: (subject, signal) => this.#isDue(subject, signal),
      backUp: (subject, signal) => (subject === EXPIRY ? this.#prune(signal) : this.#backUp(subject, signal)),
      checkIntervalMs: () =>
        deps.isPaused() || this.#scheduledVms().length > 0 ? CHECK_INTERVAL_MS : PRUNE_INTERVAL_MS,
      onChange: deps.onChange,
      timeoutMs: DISK_TASK_TIMEOUT_MS,
      stopMs: STOP_MS_MAX,
    });
  }

  start(): void {
    this.#watching = this.#deps.registry.watch(["instances"], (changes) => {
      if (changes?.some(({ id }) => this.#isScheduled(id) || this.errorOf(id) !== undefined) !== false)
        this.#scheduler.wake();
    });
    this.#scheduler.start();
  }

  /** Returns why a VM's last scheduled backup failed, or undefined if it did not. */
  errorOf(uuid: string): string | undefined {
    return this.#scheduler.failureOf(uuid)?.error.slice(0, INSTANCE_WHY_CHARS_MAX).toWellFormed();
  }

  /** Forgets what is known about one VM's backups, or about all, and checks them again without delay. */
  refresh(uuid?: string): void {
    if (uuid === undefined) this.#known.clear();
    else this.#known.delete(uuid);
    this.#scheduler.retry(uuid);
  }

  /** Ends a VM's scheduled backup, if one is running. It is repeated after the VM's jobs. */
  interrupt(uuid: string, signal: AbortSignal): Promise<void> {
    return this.#scheduler.interrupt(uuid, new SnapshotInterrupted("a job needs the VM"), signal);
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#watching?.[Symbol.dispose]();
    return this.#scheduler[Symbol.asyncDispose]();
  }

  #isScheduled(uuid: string): boolean {
    const { host, backupIntervalH } = this.#deps.registry.state.instances.get(uuid) ?? {};
    return host === this.#deps.self && backupIntervalH !== undefined;
  }

  #scheduledVms(): string[] {
    for (const uuid of this.#known.keys()) if (!this.#isScheduled(uuid)) this.#known.delete(uuid);
    return [...this.#deps.registry.state.instances.keys()].filter((uuid) => this.#isScheduled(uuid));
  }

  async #isDue(uuid: string, signal: AbortSignal): Promise<boolean> {
    const { registry, self, clock, newestOf } = this.#deps;
    if (uuid === EXPIRY) return clock.monotonicMs() - this.#prunedMs >= PRUNE_INTERVAL_MS;
    const known = this.#known.get(uuid) ?? { newestMs: await newestOf(uuid, signal), interruptions: 0 };
    this.#known.set(uuid, known);
    const instance = registry.state.instances.get(uuid);
    return instance?.host === self && isBackupDue(registry.state, instance, known.newestMs, clock.now());
  }

  async #backUp(uuid: string, signal: AbortSignal): Promise<void> {
    const { registry, backUp } = this.#deps;
    const [instance, known] = [registry.state.instances.get(uuid), this.#known.get(uuid)];
    if (instance === undefined || known === undefined) return;
    try {
      this.#known.set(uuid, { newestMs: (await backUp(instance, signal)).at, interruptions: 0 });
    } catch (error) {
      // A backup that a stop, restart or move of the VM has cut short is at first repeated without a warning.
      const isInterrupted =
        error instanceof SnapshotInterrupted || registry.state.instances.get(uuid) !== instance;
      this.#known.set(uuid, { ...known, interruptions: known.interruptions + 1 });
      if (!isInterrupted || known.interruptions >= INTERRUPTIONS_MAX) throw error;
    }
  }

  #prune(signal: AbortSignal): Promise<void> {
    this.#prunedMs = this.#deps.clock.monotonicMs();
    return this.#deps.prune(signal);
  }
}
