const realImmediate = globalThis.setImmediate;

/**
 * Virtual-time scheduler with millisecond resolution. Before time advances, it drains microtasks with a turn of the
 * real event loop and runs all immediates, which it tracks by replacing `setImmediate`. Without real I/O, this makes
 * the execution order deterministic.
 */
export class Schedule implements Disposable {
  readonly #due = new Map<number, (() => void)[]>();
  #immediates: (() => void)[] = [];
  #nowMs = 0;

  constructor() {
    globalThis.setImmediate = ((run: (...args: unknown[]) => void, ...args: unknown[]) => {
      this.#immediates.push(() => run(...args));
    }) as unknown as typeof setImmediate;
  }

  [Symbol.dispose](): void {
    globalThis.setImmediate = realImmediate;
  }

  get nowMs(): number {
    return this.#nowMs;
  }

  /** Schedules a callback at least one millisecond from now. */
  after(ms: number, run: () => void): void {
    const at = this.#nowMs + Math.max(1, Math.round(ms));
    const others = this.#due.get(at);
    if (others === undefined) this.#due.set(at, [run]);
    else others.push(run);
  }

  /** Advances virtual time by `ms`, or until `done` returns true after a batch of events. */
  async run(ms: number, done: () => boolean = () => false): Promise<void> {
    await this.#drain();
    for (const endMs = this.#nowMs + ms; this.#nowMs < endMs;) {
      this.#nowMs += 1;
      const due = this.#due.get(this.#nowMs);
      if (due === undefined) continue;
      this.#due.delete(this.#nowMs);
      for (const run of due) run();
      await this.#drain();
      if (done()) return;
    }
  }

  async #drain(): Promise<void> {
    for (;;) {
      await new Promise<void>((resolve) => realImmediate(resolve));
      if (this.#immediates.length === 0) return;
      const immediates = this.#immediates;
      this.#immediates = [];
      for (const run of immediates) run();
    }
  }
}
