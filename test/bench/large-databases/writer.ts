import { setTimeout as sleep } from "node:timers/promises";

import { RECORDS_PER_MB, type Dataset, type Endpoint } from "./datasets.ts";
import { until } from "./wait.ts";

const WRITES_PER_SECOND = 25;

/** An application that writes at a steady rate, and remembers what was acknowledged. After an error it tries the next host. */
export class Writer implements Disposable {
  readonly #dataset: Dataset;
  readonly #recordsPerWrite: number;
  #endpoints: readonly Endpoint[] = [];
  #loop: Promise<void> = Promise.resolve();
  #acknowledged: { readonly marker: number; readonly atMs: number }[] = [];
  #marker = 0;
  #failures = 0;
  #lastError: unknown = null;

  constructor(dataset: Dataset, megabytesPerSecond: number) {
    this.#dataset = dataset;
    this.#recordsPerWrite = Math.ceil((megabytesPerSecond * RECORDS_PER_MB) / WRITES_PER_SECOND);
  }

  start(endpoints: readonly Endpoint[]): Promise<void> {
    this.#endpoints = endpoints;
    this.#loop = this.#run();
    return this.untilWritten();
  }

  /** Resolves when the last write has its response. */
  stop(): Promise<void> {
    this.#endpoints = [];
    return this.#loop;
  }

  /** Waits until a write that begins after this call is acknowledged. */
  async untilWritten(): Promise<void> {
    const marker = this.#marker;
    const isWritten = async () => (this.#acknowledged.at(-1)?.marker ?? 0) > marker;
    await until("a write is acknowledged", isWritten, 10).catch((cause: unknown) => {
      throw new Error(`writes fail: ${String(this.#lastError)}`, { cause });
    });
  }

  /** Returns the longest time between two acknowledgements, and the amount written. */
  since(fromMs: number): { readonly pauseMs: number; readonly megabytes: number } {
    const times = this.#acknowledged.map(({ atMs }) => atMs).filter((atMs) => atMs >= fromMs);
    return {
      pauseMs: times.reduce((longest, atMs, i) => Math.max(longest, atMs - (times[i - 1] ?? fromMs)), 0),
      megabytes: (times.length * this.#recordsPerWrite) / RECORDS_PER_MB,
    };
  }

  /**
   * Throws if the database lacks a record or an acknowledged write. Returns the number of writes checked.
   *
   * @param backupMs When the backup began that was just restored. That undoes one unbroken series of later writes.
   */
  async verify(backupMs = Infinity): Promise<number> {
    const expected = [...this.#acknowledged];
    const { records, markers } = await this.#dataset.read(this.#endpoint);
    if (records !== this.#dataset.records)
      throw new Error(`found ${records} of ${this.#dataset.records} records`);
    const found = new Set(markers);
    const missing = expected.filter(({ marker }) => !found.has(marker));
    const [first] = missing;
    if (first === undefined && backupMs !== Infinity) throw new Error("the restore has undone no write");
    if (first === undefined) return expected.length;
    const from = expected.indexOf(first);
    if (first.atMs < backupMs || expected[from + missing.length - 1] !== missing.at(-1))
      throw new Error(`${missing.length} acknowledged writes are lost, starting with number ${first.marker}`);
    this.#acknowledged.splice(from, missing.length);
    return expected.length - missing.length;
  }

  [Symbol.dispose](): void {
    void this.stop();
  }

  get #endpoint(): Endpoint {
    return this.#endpoints[this.#failures % this.#endpoints.length] as Endpoint;
  }

  async #run(): Promise<void> {
    while (this.#endpoints.length > 0) {
      const paced = sleep(1000 / WRITES_PER_SECOND);
      const marker = (this.#marker += 1);
      try {
        await this.#dataset.write(this.#endpoint, marker, this.#recordsPerWrite);
        this.#acknowledged.push({ marker, atMs: performance.now() });
      } catch (error) {
        this.#failures += 1;
        this.#lastError = error;
      }
      await paced;
    }
  }
}
