import { Loop } from "#agent/lib/clock/loop.ts";
import { type Check, fail } from "#agent/services/checks/check-interface.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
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

export interface MonitorDeps {
  readonly clock: Clock;
  readonly log: Log;
  /** Called after each health check, with the service's health before it. */
  readonly onChecked: (monitor: ServiceMonitor, before: Health) => void;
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
  /** True while a timed-out health check is still running. */
  #hangs = false;
  #verdictCount = 0;
  readonly #loop: Loop;

  constructor(
    { clock, log, onChecked }: MonitorDeps,
    options: { readonly subject: MonitoredService; readonly check: Check; readonly health: Health },
  ) {
    this.#clock = clock;
    this.subject = options.subject;
    this.#check = options.check;
    this.#health = options.health;
    this.#failedFromMs = clock.monotonicMs();
    const checkOnce = async (ended: AbortSignal): Promise<void> => {
      const before = this.#health;
      await this.#checkAndRecord(ended);
      onChecked(this, before);
    };
    this.#loop = new Loop({ clock }, checkOnce, {
      onError: (err) => log.error({ service: this.subject.name, err }, "failed to record a health check"),
    });
  }

  get health(): Health {
    return this.#health;
  }

  /** Monotonic time of the next health check, or Infinity while one is running. */
  get dueMs(): number {
    return this.#dueMs;
  }

  /** How long the service has been failing since this agent started. */
  get failedMs(): number {
    return this.#health.state === "fail" ? this.#clock.monotonicMs() - this.#failedFromMs : 0;
  }

  /** Starts the service's health check, unless it is running. */
  poll(): void {
    this.#loop.tick();
  }

  async #checkAndRecord(ended: AbortSignal): Promise<void> {
    this.#dueMs = Infinity;
    const startMs = this.#clock.monotonicMs();
    const before = this.#verdictCount;
    const verdict = this.#hangs
      ? fail("the previous health check is still running")
      : await this.#runCheck(ended);
    ended.throwIfAborted();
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

  async #runCheck(ended: AbortSignal): Promise<Verdict> {
    const timeoutMs = this.subject.timeoutMs ?? DEFAULT_TIMEOUT_MS;
    const timedOut = Promise.withResolvers<Verdict>();
    const done = new AbortController();
    const timeout = new AbortController();
    const signal = AbortSignal.any([timeout.signal, ended]);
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
    this.#loop[Symbol.dispose]();
  }
}

/** Unwraps an `AggregateError` from trying several addresses, which has no message of its own. */
function errorMessageOf(error: unknown): string {
  if (error instanceof AggregateError && error.errors.length > 0) return errorMessageOf(error.errors[0]);
  return errorMessage(error);
}
