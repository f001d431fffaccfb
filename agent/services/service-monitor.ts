import { type Check, fail } from "#agent/services/checks/check-interface.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { ServiceReport } from "#shared/model/service-reports.ts";
import { applyVerdict, type Health, type Verdict } from "#shared/services/health-state-machine.ts";
import type { ServiceSetting } from "#shared/services/service-config.ts";

const DEFAULT_TIMEOUT_MS = 5000;
/** Delay before repeating a health check whose result differs from the service's published state. */
const RECHECK_MS = 1000;

export interface MonitoredService extends Pick<
  ServiceSetting,
  "name" | "binary" | "disabled" | "intervalMs" | "timeoutMs" | "fall" | "rise"
> {
  /** Returns the service cluster that the service currently belongs to. */
  readonly cluster: () => string | null;
}

/** Runs one service's health check and tracks its health. */
export class ServiceMonitor {
  readonly subject: MonitoredService;
  readonly #clock: Clock;
  readonly #check: Check;
  #health: Health;
  /** When the next health check is due. Monotonic, like all timestamps in this class. */
  #dueMs = 0;
  #failedFromMs: number;
  #isChecking = false;
  /** True while a timed-out health check is still running. */
  #hangs = false;
  #verdictCount = 0;
  readonly #ended = new AbortController();

  constructor(
    clock: Clock,
    options: { readonly subject: MonitoredService; readonly check: Check; readonly health: Health },
  ) {
    this.#clock = clock;
    this.subject = options.subject;
    this.#check = options.check;
    this.#health = options.health;
    this.#failedFromMs = clock.monotonicMs();
  }

  get health(): Health {
    return this.#health;
  }

  /** Monotonic time of the next health check, or Infinity while one is running. */
  get dueMs(): number {
    return this.#isChecking ? Infinity : this.#dueMs;
  }

  /** How long the service has been failing since this agent started. */
  get failedMs(): number {
    return this.#health.state === "fail" ? this.#clock.monotonicMs() - this.#failedFromMs : 0;
  }

  /** Runs the service's health check once and records its result. Never rejects. */
  async poll(): Promise<void> {
    if (this.#isChecking) return;
    this.#isChecking = true;
    const startMs = this.#clock.monotonicMs();
    const before = this.#verdictCount;
    const verdict = this.#hangs ? fail("the previous health check is still running") : await this.#runCheck();
    this.#isChecking = false;
    if (this.#ended.signal.aborted) return;
    // Discard the result if a newer heartbeat arrived during the check.
    if (this.#verdictCount === before) this.recordVerdict(verdict);
    const isSettled = this.#health.pendingChange === null;
    this.#dueMs = isSettled ? startMs + this.subject.intervalMs : this.#clock.monotonicMs() + RECHECK_MS;
  }

  recordVerdict(verdict: Verdict): void {
    const { fall, rise } = this.subject;
    this.#verdictCount += 1;
    const before = this.#health.state;
    this.#health = applyVerdict(this.#health, verdict, { at: this.#clock.now(), fall, rise });
    if (before !== "fail") this.#failedFromMs = this.#clock.monotonicMs();
  }

  async #runCheck(): Promise<Verdict> {
    const timeoutMs = this.subject.timeoutMs ?? DEFAULT_TIMEOUT_MS;
    const timedOut = Promise.withResolvers<Verdict>();
    const done = new AbortController();
    const timeout = new AbortController();
    const signal = AbortSignal.any([timeout.signal, this.#ended.signal]);
    const giveUp = (): void => {
      this.#hangs = true;
      const verdict = fail(`no response within ${timeoutMs / 1000} s`);
      timeout.abort(new Error(verdict.output));
      timedOut.resolve(verdict);
    };
    const begin = (): void => {
      // The timeout is canceled when the check finishes.
      this.#clock.sleep(timeoutMs, done.signal).then(giveUp, () => undefined);
    };
    const response = this.#check({ signal, begin })
      .catch((error: unknown) => fail(errorMessageOf(error)))
      .finally(() => {
        done.abort();
        this.#hangs = false;
      });
    return Promise.race([response, timedOut.promise]);
  }

  get report(): ServiceReport {
    const { name, binary, disabled, cluster } = this.subject;
    const { state, since, output } = this.#health;
    // A healthy service reports a fixed timestamp, since its host's liveness implies that it still is healthy.
    const wellAt = state === "fail" ? this.#health.wellAt : since;
    return { name, binary, cluster: cluster(), state, since, wellAt, output, disabled };
  }

  end(): void {
    this.#ended.abort(new Error("the service is no longer monitored"));
  }
}

/** Unwraps an `AggregateError` from trying several addresses, which has no message of its own. */
function errorMessageOf(error: unknown): string {
  if (error instanceof AggregateError && error.errors.length > 0) return errorMessageOf(error.errors[0]);
  return errorMessage(error);
}
