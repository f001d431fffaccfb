import { expect } from "vitest";

/** A database that may or may not accept writes. */
interface WriteTarget {
  readonly name: string;
  /** Writes a key. Rejects if the database does not accept writes. */
  readonly write: (key: string) => Promise<void>;
}

interface Write {
  readonly place: string;
  readonly key: string;
  readonly fromMs: number;
  readonly toMs: number;
}

/**
 * Writes continuously to every database, whether or not it is the primary.
 *
 * @param pauseMs Delay between writes to one database.
 */
export function writeEverywhere(
  targets: readonly WriteTarget[],
  pauseMs = 10,
): {
  /**
   * Stops writing and fails if two databases accepted writes at the same time. Returns the written keys and the
   * databases that rejected a write.
   */
  readonly stop: () => Promise<{ readonly keys: readonly string[]; readonly refused: ReadonlySet<string> }>;
} {
  const stopped = new AbortController();
  const written: Write[] = [];
  const refused = new Set<string>();
  const writeLoop = async ({ name: place, write }: WriteTarget): Promise<void> => {
    while (!stopped.signal.aborted) {
      const fromMs = performance.now();
      const key = `${place}-${fromMs}`;
      await write(key).then(
        () => written.push({ place, key, fromMs, toMs: performance.now() }),
        () => refused.add(place),
      );
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  };
  const writers = targets.map(writeLoop);
  return {
    stop: async () => {
      stopped.abort();
      await Promise.all(writers);
      expectSinglePrimary(written.toSorted((one, other) => one.toMs - other.toMs));
      return { keys: written.map(({ key }) => key), refused };
    },
  };
}

function expectSinglePrimary(written: readonly Write[]): void {
  const replacedMs = new Map<string, number>();
  let last = written[0];
  for (const write of written) {
    if (last !== undefined && write.place !== last.place && !replacedMs.has(write.place))
      replacedMs.set(last.place, write.toMs);
    expect(write.fromMs, `${write.place} took a write after it was replaced`).toBeLessThan(
      replacedMs.get(write.place) ?? Infinity,
    );
    last = write;
  }
}
