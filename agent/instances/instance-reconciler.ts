import { Loop } from "#agent/lib/clock/loop.ts";
import { isHostDelay } from "#agent/lib/host-delay.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { exitReasonOf, INSTANCE_WHY_CHARS_MAX, type InstanceReport } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { RECONCILE_AGAIN, RETRY_MS, type ReconcileOutcome } from "./reconcile-outcome.ts";
import type { StartTimings } from "./start-timings.ts";
import { DisksLostError } from "#agent/instances/storage/instance-storage.ts";
import { raceAbort } from "#agent/lib/timeouts.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ReconcileSteps, StaleRegistryError, type StepDeps } from "./reconcile-steps.ts";

interface Deps extends StepDeps {
  /** Called when the instance's report changes. */
  readonly onChange: () => void;
  /** Called when nothing of the instance remains on this host. */
  readonly onGone: () => void;
}

/** An exit within this time after a start is reported to the job that started the instance. */
const EARLY_EXIT_WINDOW_MS = 500;
const EARLY_EXIT_POLL_MS = 50;
/** How long a job waits for an instance that its host delays. The instance itself keeps waiting. */
const JOB_DELAY_MS_MAX = 120_000;

/** Runs one instance's reconcile loop, keeps its report, and lets jobs wait for it or hold it. */
export class InstanceReconciler implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #uuid: string;
  readonly #loop: Loop;
  readonly #steps: ReconcileSteps;
  readonly #waiting = new Set<(outcome: ReconcileOutcome) => void>();
  #report: InstanceReport | null = null;
  /** The outcome that the report describes. */
  #outcome: ReconcileOutcome | null = null;
  /** Since when each iteration has ended with a delay of this host. */
  #delayedSinceMs: number | null = null;
  /** Tail of the queue that serializes reconcile iterations and exclusive operations. */
  #queueTail: Promise<unknown> = Promise.resolve();
  /** Active `hold` handles. The instance stays stopped while there are any. */
  readonly #holders = new Set<object>();

  constructor(deps: Deps, uuid: string) {
    this.#deps = { ...deps, log: deps.log.child({ instance: uuid }) };
    this.#uuid = uuid;
    this.#steps = new ReconcileSteps(this.#deps, uuid, {
      isHeld: () => this.#holders.size > 0,
      reportedState: () => this.#report?.state,
      reportedFailure: () => this.#report?.why ?? "",
      reportMaking: () => this.#updateReport({ state: "making", settled: false, waitMs: 0 }),
      reportStarting: () => {
        const { state, hasFailedToStart } = this.#report ?? {};
        if (state !== "starting" && state !== "making" && !hasFailedToStart)
          this.#updateReport(RECONCILE_AGAIN);
      },
    });
    this.#loop = new Loop(deps, (signal) => this.#enqueue(() => this.#reconcile(signal)), {
      onError: (err) => deps.log.error({ err }, "failed to reconcile an instance"),
    });
  }

  /** Timings of the instance's last start on this host. Each start creates a new object. */
  get startTimes(): StartTimings | null {
    return this.#steps.startTimings;
  }

  get primary(): Deps["primary"] {
    return this.#deps.primary;
  }

  get report(): InstanceReport | null {
    return this.#report;
  }

  start(): void {
    this.#loop.start();
  }

  wake(): void {
    if (this.#instance?.deleting) this.#steps.abortInstall(new Error("the instance is being deleted"));
    this.#loop.wake();
  }

  /**
   * Resolves with the instance's state once it matches the registry, or has started and then exited on its own. Rejects
   * if reconciling fails or the signal aborts.
   */
  async settled(signal: AbortSignal): Promise<InstanceReport["state"] | null> {
    signal.throwIfAborted();
    // A reconcile iteration already in progress may be using older registry state than the caller has seen.
    this.wake();
    for (;;) {
      const { settled, state, why = "", hasRun = false } = await raceAbort(this.#nextOutcome(), signal);
      if (!settled) continue;
      if (state === "failed" ? hasRun : why === "") return state;
      const name = this.#instance?.name ?? this.#uuid;
      throw new AppError("change_refused", { what: `bring ${name} to its desired state`, reason: why });
    }
  }

  /** Returns why the instance exited right after its start, or null if it keeps running. */
  async earlyExitReason(signal: AbortSignal): Promise<string | null> {
    const { clock } = this.#deps;
    const deadlineMs = this.#steps.startedMs + EARLY_EXIT_WINDOW_MS;
    while (this.#report?.state === "up" && clock.monotonicMs() < deadlineMs)
      await clock.sleep(EARLY_EXIT_POLL_MS, signal);
    const { state, end } = this.#report ?? {};
    return end !== undefined && (state === "failed" || state === "ended") ? exitReasonOf(end) : null;
  }

  /**
   * Stops the instance and leaves its disks untouched, regardless of the registry, until the result is disposed.
   * Rejects like `settled`.
   */
  async hold(signal: AbortSignal): Promise<Disposable> {
    const held = {
      [Symbol.dispose]: (): void => {
        if (this.#holders.delete(held)) this.wake();
      },
    };
    this.#holders.add(held);
    try {
      await this.settled(signal);
      return held;
    } catch (error) {
      held[Symbol.dispose]();
      throw error;
    }
  }

  /** Runs `work` between two reconcile iterations, then triggers the next iteration. */
  runExclusive<T>(work: () => Promise<T>): Promise<T> {
    return this.#enqueue(work).finally(() => this.wake());
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#loop[Symbol.asyncDispose]();
    await this.primary[Symbol.asyncDispose]();
  }

  get #instance(): Instance | undefined {
    return this.#deps.registry.state.instances.get(this.#uuid);
  }

  #enqueue<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#queueTail.then(work, work);
    this.#queueTail = result;
    return result;
  }

  #nextOutcome(): Promise<ReconcileOutcome> {
    return new Promise((resolve) => {
      this.#waiting.add(resolve);
    });
  }

  async #reconcile(signal: AbortSignal): Promise<number> {
    const waiting = [...this.#waiting];
    this.#waiting.clear();
    const delayedSinceMs = this.#delayedSinceMs ?? this.#deps.clock.monotonicMs();
    this.#delayedSinceMs = null;
    const outcome = await this.#steps
      .next(signal)
      .catch((error: unknown) => this.#outcomeOf(error, delayedSinceMs));
    this.#updateReport(outcome);
    // Callers that began waiting during this reconcile iteration get the next one's outcome.
    if (outcome.state === null && !outcome.isStandby && this.#waiting.size === 0) this.#deps.onGone();
    for (const notify of waiting) notify(outcome);
    return outcome.waitMs;
  }

  /** A delay of this host is no failure of an instance that should run: it keeps running, or waits for its start. */
  #outcomeOf(error: unknown, delayedSinceMs: number): ReconcileOutcome {
    if (error instanceof StaleRegistryError) return RECONCILE_AGAIN;
    const [{ clock, log, self }, why] = [this.#deps, errorMessage(error)];
    if (why !== this.#report?.why) log.warn({ err: error }, "failed to reconcile an instance; retrying");
    const { wanted: desired, host, deleting } = this.#instance ?? {};
    if (isHostDelay(error) && desired === "up" && host === self && !deleting && this.#holders.size === 0) {
      this.#delayedSinceMs = delayedSinceMs;
      const settled = clock.monotonicMs() - delayedSinceMs >= JOB_DELAY_MS_MAX;
      return {
        ...(this.#outcome?.state === "up" ? this.#outcome : RECONCILE_AGAIN),
        why,
        settled,
        waitMs: RETRY_MS,
      };
    }
    const lost = error instanceof DisksLostError ? error.disks : [];
    return { state: "failed", why, lost, settled: true, waitMs: RETRY_MS };
  }

  #updateReport(outcome: ReconcileOutcome): void {
    this.#outcome = outcome;
    const {
      state,
      why = "",
      limits,
      port,
      furtherPorts,
      address,
      isHeld,
      exposure,
      outdated,
      lost = [],
    } = outcome;
    const before = JSON.stringify(this.#report);
    const instance = this.#instance;
    const { memory, vcpus } = limits ?? { memory: instance?.memory.max ?? 0, vcpus: instance?.vcpus ?? 0 };
    const text = why.slice(0, INSTANCE_WHY_CHARS_MAX).toWellFormed();
    const more = {
      ...(port === undefined ? {} : { port }),
      ...(furtherPorts && { furtherPorts }),
      ...(address && { address }),
      ...(this.#steps.lastExit === null ? {} : { end: this.#steps.lastExit }),
      ...(state === "failed" && !outcome.hasRun && { hasFailedToStart: true as const }),
      ...(lost.length === 0 ? {} : { lost: [...lost] }),
      ...(isHeld && { isHeld }),
      ...(exposure && { exposure: exposure.slice(0, INSTANCE_WHY_CHARS_MAX) }),
      ...(outdated && { outdated }),
      ...(outcome.isOverLimit && { isOverLimit: outcome.isOverLimit }),
      ...(outcome.missingDefaults && { missingDefaults: outcome.missingDefaults }),
    };
    this.#report = state === null ? null : { uuid: this.#uuid, state, memory, vcpus, why: text, ...more };
    if (JSON.stringify(this.#report) !== before) this.#deps.onChange();
  }
}
