import { vi } from "vitest";

/** A client's connection to a database that may or may not accept writes. */
export interface WriteTarget {
  readonly name: string;
  /** Writes a key. Rejects if the database does not accept writes. */
  readonly write: (key: string) => Promise<void>;
}

export interface Acknowledged {
  readonly key: string;
  /** Name of the database that accepted the write. */
  readonly by: string;
  readonly fromMs: number;
  readonly toMs: number;
}

/** Generous timeout for events that are expected to happen. */
const LONG = { timeout: 60_000, interval: 20 };

/** A client that writes sequential keys to whichever database accepts them and records the acknowledgments. */
export class RecordingWriter implements AsyncDisposable {
  readonly acknowledged: Acknowledged[] = [];
  readonly #stopped = new AbortController();
  readonly #writing: Promise<void>;

  /** @param pauseMs Delay between write attempts. */
  constructor(name: string, targets: readonly WriteTarget[], pauseMs = 10) {
    this.#writing = this.#write(name, targets, pauseMs);
  }

  get keys(): readonly string[] {
    return this.acknowledged.map(({ key }) => key);
  }

  /** Waits for `count` more acknowledged writes, counting only those at database `by` if given. */
  async untilMore(count: number, by?: string): Promise<void> {
    const known = this.acknowledged.length;
    const more = () => this.acknowledged.slice(known).filter((one) => by === undefined || one.by === by);
    await vi.waitFor(() => {
      if (more().length < count) throw new Error(`only ${more().length} of ${count} writes are acknowledged`);
    }, LONG);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopped.abort();
    await this.#writing;
  }

  async #write(name: string, targets: readonly WriteTarget[], pauseMs: number): Promise<void> {
    for (let [n, at] = [0, 0]; !this.#stopped.signal.aborted; n += 1) {
      const target = targets[at % targets.length] as WriteTarget;
      const key = `${name} ${n}`;
      const fromMs = performance.now();
      await target.write(key).then(
        () => this.acknowledged.push({ key, by: target.name, fromMs, toMs: performance.now() }),
        () => (at += 1),
      );
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  }
}
