import { SnapshotInterrupted } from "#agent/instances/drivers/qemu/disk-snapshots.ts";
import { raceAbort, raceTimeout } from "#agent/lib/timeouts.ts";
import { Loop } from "#agent/lib/wakeable-loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { isBackupDue } from "#shared/instances/backup-plans.ts";
import { DISK_TASK_TIMEOUT_MS } from "#shared/instances/job-steps.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { INSTANCE_WHY_CHARS_MAX } from "#shared/model/instance-reports.ts";

const CHECK_INTERVAL_MS = 10_000;
const RETRY_MS = 900_000;
const INTERRUPTIONS_MAX = 4;
const PRUNE_INTERVAL_MS = 6 * 3_600_000;
const PRUNE_MS_MAX = 600_000;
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

/** Takes the scheduled backups of this host's VMs, one at a time. */
export class BackupSchedule implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #loop: Loop;
  /** By VM, the time of its newest scheduled backup, and how many attempts have been cut short since. */
  readonly #known = new Map<string, { readonly newestMs: number | null; readonly interruptions: number }>();
  readonly #failures = new Map<string, { readonly error: string; readonly retryMs: number }>();
  #current: { readonly uuid: string; readonly stop: AbortController; readonly ended: Promise<void> } | null =
    null;
  #prunedMs: number;
  #watching: Disposable | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#prunedMs = deps.clock.monotonicMs();
    this.#loop = new Loop(deps, (signal) => this.#runDue(signal));
  }

  start(): void {
    this.#watching = this.#deps.registry.watch(["instances"], (changes) => {
      if (changes?.some(({ id }) => this.#isScheduled(id) || this.#failures.has(id)) !== false)
        this.#loop.wake();
    });
    this.#loop.start();
  }

  /** Returns why a VM's last scheduled backup failed, or undefined if it did not. */
  errorOf(uuid: string): string | undefined {
    return this.#failures.get(uuid)?.error;
  }

  /** Forgets what is known about one VM's backups, or about all, and checks them again without delay. */
  refresh(uuid?: string): void {
    for (const byVm of [this.#known, this.#failures])
      if (uuid === undefined) byVm.clear();
      else byVm.delete(uuid);
    this.#deps.onChange();
    this.#loop.wake();
  }

  /** Ends a VM's scheduled backup, if one is running. It is repeated after the VM's jobs. */
  async interrupt(uuid: string, signal: AbortSignal): Promise<void> {
    const current = this.#current;
    if (current?.uuid !== uuid) return;
    current.stop.abort(new SnapshotInterrupted("a job needs the VM"));
    await raceAbort(current.ended, signal);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#watching?.[Symbol.dispose]();
    await raceTimeout(this.#deps.clock, STOP_MS_MAX, this.#loop[Symbol.asyncDispose]());
  }

  #isScheduled(uuid: string): boolean {
    const { host, backupIntervalH } = this.#deps.registry.state.instances.get(uuid) ?? {};
    return host === this.#deps.self && backupIntervalH !== undefined;
  }

  /** Takes the backups that are due, and returns the delay until the next check. */
  async #runDue(stopped: AbortSignal): Promise<number> {
    const { registry, clock, log, prune, onChange, isPaused } = this.#deps;
    if (isPaused()) return CHECK_INTERVAL_MS;
    const scheduled = [...registry.state.instances.keys()].filter((uuid) => this.#isScheduled(uuid));
    for (const uuid of this.#known.keys()) if (!scheduled.includes(uuid)) this.#known.delete(uuid);
    for (const uuid of this.#failures.keys())
      if (!scheduled.includes(uuid) && this.#failures.delete(uuid)) onChange();
    for (const uuid of scheduled) {
      if (stopped.aborted) break;
      if (clock.monotonicMs() < (this.#failures.get(uuid)?.retryMs ?? -Infinity)) continue;
      const stop = new AbortController();
      this.#current = { uuid, stop, ended: this.#attempt(uuid, AbortSignal.any([stopped, stop.signal])) };
      await this.#current.ended;
      this.#current = null;
    }
    if (clock.monotonicMs() - this.#prunedMs >= PRUNE_INTERVAL_MS) {
      this.#prunedMs = clock.monotonicMs();
      await raceTimeout(clock, PRUNE_MS_MAX, prune).catch((err: unknown) =>
        log.warn({ err }, "failed to delete expired backups of VMs"),
      );
    }
    return scheduled.length > 0 ? CHECK_INTERVAL_MS : PRUNE_INTERVAL_MS;
  }

  /** Takes a VM's backup if it is due, and records a failure. Never rejects. */
  async #attempt(uuid: string, stopped: AbortSignal): Promise<void> {
    const { clock, log, onChange } = this.#deps;
    const work = (late: AbortSignal) => this.#backUpIfDue(uuid, AbortSignal.any([stopped, late]));
    try {
      // The deadline also ends the wait for a store that hangs, which no signal interrupts.
      await raceTimeout(clock, DISK_TASK_TIMEOUT_MS, work, tooLong);
    } catch (err) {
      if (stopped.aborted) return;
      log.warn({ err, instance: uuid }, "failed to back up a VM");
      const error = errorMessage(err).slice(0, INSTANCE_WHY_CHARS_MAX).toWellFormed();
      this.#failures.set(uuid, { error, retryMs: clock.monotonicMs() + RETRY_MS });
      onChange();
    }
  }

  async #backUpIfDue(uuid: string, signal: AbortSignal): Promise<void> {
    const { registry, self, clock, newestOf, backUp, onChange } = this.#deps;
    const known = this.#known.get(uuid) ?? { newestMs: await newestOf(uuid, signal), interruptions: 0 };
    this.#known.set(uuid, known);
    const instance = registry.state.instances.get(uuid);
    if (instance?.host === self && isBackupDue(registry.state, instance, known.newestMs, clock.now()))
      try {
        this.#known.set(uuid, { newestMs: (await backUp(instance, signal)).at, interruptions: 0 });
      } catch (error) {
        // A backup that a stop, restart or move of the VM has cut short is at first repeated without a warning.
        const isInterrupted =
          error instanceof SnapshotInterrupted || registry.state.instances.get(uuid) !== instance;
        this.#known.set(uuid, { ...known, interruptions: known.interruptions + 1 });
        if (isInterrupted && known.interruptions < INTERRUPTIONS_MAX) return;
        throw error;
      }
    if (this.#failures.delete(uuid)) onChange();
  }
}

function tooLong(): never {
  throw new Error(`the backup did not finish in ${DISK_TASK_TIMEOUT_MS / 3_600_000} hours`);
}
