import { startTimer } from "#agent/lib/timeouts.ts";
import type { Clock, IntervalTimer } from "#agent/ports/clock.ts";

const RETRY_MS = 1000;

/** One run of a loop. It may resolve with the delay until the next run, in milliseconds. */
type Work = (stopped: AbortSignal) => Promise<number | void>;

interface Options {
  /**
   * The loop's period. Its runs then start on the clock's ticks, which share wake-ups, and a returned delay is rounded
   * up to a tick.
   */
  readonly everyMs?: number;
  /** The delay after a rejection, for a loop without a period. */
  readonly retryMs?: number;
  /** Receives each rejection, until the loop is disposed. */
  readonly onError: (error: unknown) => void;
}

/**
 * Repeats asynchronous work: periodically, after the delay that it returns, or when woken.
 *
 * - Runs never overlap. A tick during a run is skipped, so work that must not wait for other work needs its own loop.
 * - A rejection is reported, and does not end the loop.
 * - Disposal starts no more runs, and aborts the work's signal. Asynchronous disposal also waits for the current run.
 */
export class Loop implements Disposable, AsyncDisposable {
  readonly #clock: Pick<Clock, "every" | "sleep">;
  readonly #work: Work;
  readonly #options: Options;
  readonly #stop = new AbortController();
  #ticks: IntervalTimer | null = null;
  #delay: Disposable | null = null;
  #running: Promise<void> | null = null;
  #isStarted = false;
  #isWoken = false;

  constructor(deps: { readonly clock: Pick<Clock, "every" | "sleep"> }, work: Work, options: Options) {
    this.#clock = deps.clock;
    this.#work = work;
    this.#options = options;
  }

  /** Starts the first run: at the first tick if the loop has a period, and otherwise now. Idempotent. */
  start(): this {
    if (this.#isStarted || this.#stop.signal.aborted) return this;
    this.#isStarted = true;
    const { everyMs } = this.#options;
    if (everyMs === undefined) this.tick();
    else this.#ticks = this.#clock.every(everyMs, () => this.tick());
    return this;
  }

  /** Starts a run now, unless one is under way. Works without `start`, for an owner that keeps the schedule. */
  tick(): void {
    if (this.#running === null && !this.#stop.signal.aborted) void this.#run();
  }

  /** Has a started loop run as soon as the caller and the current run have finished. */
  wake(): void {
    if (!this.#isStarted || this.#isWoken) return;
    this.#isWoken = true;
    queueMicrotask(() => this.#runIfWoken());
  }

  /** Skips ticks; see `IntervalTimer`. */
  pause(ms: number, slackMs?: number): void {
    this.#ticks?.pause(ms, slackMs);
  }

  resume(): void {
    this.#ticks?.resume();
  }

  [Symbol.dispose](): void {
    this.#ticks?.[Symbol.dispose]();
    this.#delay?.[Symbol.dispose]();
    this.#stop.abort();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this[Symbol.dispose]();
    await this.#running;
  }

  #runIfWoken(): void {
    if (this.#isWoken) this.tick();
  }

  async #run(): Promise<void> {
    const { signal } = this.#stop;
    const { everyMs, retryMs = RETRY_MS, onError } = this.#options;
    const ended = Promise.withResolvers<void>();
    this.#running = ended.promise;
    this.#isWoken = false;
    this.#delay?.[Symbol.dispose]();
    try {
      const delayMs = await this.#work(signal);
      if (typeof delayMs === "number") this.#runAfter(delayMs);
    } catch (error) {
      if (!signal.aborted) onError(error);
      if (everyMs === undefined) this.#runAfter(retryMs);
    } finally {
      this.#running = null;
      ended.resolve();
    }
    this.#runIfWoken();
  }

  #runAfter(ms: number): void {
    if (this.#stop.signal.aborted || this.#isWoken) return;
    if (this.#ticks !== null) return this.#ticks.pause(ms);
    this.#delay = startTimer(this.#clock, ms, () => this.tick());
  }
}
