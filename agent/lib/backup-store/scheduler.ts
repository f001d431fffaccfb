import { raceAbort, raceTimeout } from "#agent/lib/timeouts.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { formatDuration } from "#shared/lib/human-readable-format.ts";

const RETRY_MS = 900_000;
const TIMEOUT_MS = 6 * 3_600_000;
/** How long agent shutdown waits for a running backup. A hung store must not delay the handover of primaries. */
const STOP_MS = 500;

/** What to back up of one kind, and when. A subject is one database, VM, image file or registry. */
export interface BackupPlan {
  /** Names the kind in the log. */
  readonly kind: string;
  /** The subjects that this host is responsible for now, in the order of their backups. */
  subjects(): readonly string[];
  isDue(subject: string, signal: AbortSignal): Promise<boolean>;
  backUp(subject: string, signal: AbortSignal): Promise<unknown>;
  /** The delay until the subjects are checked again. */
  checkIntervalMs(): number;
  /** Called when `failureOf` changes. */
  onChange?(): void;
  /** The delay after a subject's first failure. It doubles up to 15 minutes, which is the default. */
  readonly firstRetryMs?: number;
  readonly timeoutMs?: number;
  readonly stopMs?: number;
}

export interface BackupFailure {
  readonly error: string;
  /** When the last attempt failed, in epoch milliseconds. */
  readonly atMs: number;
}

interface Retry extends BackupFailure {
  readonly count: number;
  /** Monotonic time of the next attempt. */
  readonly dueMs: number;
  /** Whether `isDue` failed. It is then not called again before the retry either. */
  readonly isOfCheck: boolean;
}

/**
 * Takes a plan's due backups one at a time, with deadlines and retries. Every scheduled backup goes through this class.
 * Each plan has its own loop, so that a VM's disks delay no database.
 */
export class BackupScheduler implements AsyncDisposable {
  readonly #deps: { readonly clock: Clock; readonly log: Log };
  readonly #plan: BackupPlan;
  readonly #loop: Loop;
  readonly #retries = new Map<string, Retry>();
  /** Subjects whose attempt has not returned. A hung disk outlasts the deadline, and must not collect more attempts. */
  readonly #busy = new Set<string>();
  #current: {
    readonly subject: string;
    readonly stop: AbortController;
    readonly ended: Promise<void>;
  } | null = null;

  constructor(deps: { readonly clock: Clock; readonly log: Log }, plan: BackupPlan) {
    this.#deps = deps;
    this.#plan = plan;
    this.#loop = new Loop(deps, (signal) => this.#runDue(signal), {
      onError: (err) => deps.log.error({ err }, "failed to schedule backups"),
    });
  }

  start(): void {
    this.#loop.start();
  }

  wake(): void {
    this.#loop.wake();
  }

  /** Returns why a subject's last scheduled backup failed, or undefined if it did not. */
  failureOf(subject: string): BackupFailure | undefined {
    return this.#retries.get(subject);
  }

  /** Forgets the failure of one subject, or of all, and checks them again without delay. */
  retry(subject?: string): void {
    if (subject === undefined) this.#retries.clear();
    else this.#retries.delete(subject);
    this.#plan.onChange?.();
    this.#loop.wake();
  }

  /** Aborts a subject's scheduled backup, if one is running, and waits for its end. That is no failure. */
  async interrupt(subject: string, reason: Error, signal: AbortSignal): Promise<void> {
    const current = this.#current;
    if (current?.subject !== subject) return;
    current.stop.abort(reason);
    await raceAbort(current.ended, signal);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await raceTimeout(this.#deps.clock, this.#plan.stopMs ?? STOP_MS, this.#loop[Symbol.asyncDispose]());
  }

  async #runDue(stopped: AbortSignal): Promise<number> {
    const subjects = this.#plan.subjects();
    for (const subject of this.#retries.keys()) if (!subjects.includes(subject)) this.#forget(subject);
    for (const subject of subjects) {
      if (stopped.aborted) break;
      if (this.#busy.has(subject)) continue;
      const stop = new AbortController();
      this.#current = {
        subject,
        stop,
        ended: this.#attempt(subject, AbortSignal.any([stopped, stop.signal])),
      };
      await this.#current.ended;
      this.#current = null;
    }
    return this.#plan.checkIntervalMs();
  }

  /** Takes a subject's backup if it is due, and records a failure. Never rejects. */
  async #attempt(subject: string, stopped: AbortSignal): Promise<void> {
    const { clock, log } = this.#deps;
    const { kind, timeoutMs = TIMEOUT_MS, firstRetryMs = RETRY_MS } = this.#plan;
    const { count = 0, dueMs = -Infinity, isOfCheck: skipsCheck = false } = this.#retries.get(subject) ?? {};
    const isWaiting = clock.monotonicMs() < dueMs;
    if (isWaiting && skipsCheck) return;
    let isOfCheck = true;
    const work = async (late: AbortSignal): Promise<void> => {
      const signal = AbortSignal.any([stopped, late]);
      this.#busy.add(subject);
      try {
        const isDue = await this.#plan.isDue(subject, signal);
        isOfCheck = false;
        if (isWaiting) return;
        if (isDue) await this.#plan.backUp(subject, signal);
        this.#forget(subject);
      } finally {
        this.#busy.delete(subject);
      }
    };
    try {
      await raceTimeout(clock, timeoutMs, work, () => {
        throw new Error(`the backup did not finish in ${formatDuration(timeoutMs)}`);
      });
    } catch (err) {
      if (stopped.aborted) return;
      log.warn({ err, kind, subject }, "a scheduled backup failed");
      const retry = {
        count: count + 1,
        dueMs: clock.monotonicMs() + backoffMs(count, firstRetryMs, RETRY_MS),
      };
      this.#retries.set(subject, { ...retry, isOfCheck, error: errorMessage(err), atMs: clock.now() });
      this.#plan.onChange?.();
    }
  }

  #forget(subject: string): void {
    if (this.#retries.delete(subject)) this.#plan.onChange?.();
  }
}
