import type { Readable } from "node:stream";

import { WorkQueue } from "#agent/lib/fair-scheduling/work-queue.ts";

/** How long one port's traffic may occupy the proxy's thread before the other ports' sockets are read. */
const SLICE_MS = 0.25;

const clock = { monotonicMs: () => performance.now() };

interface Flow {
  /** The client's address. A port's clients take turns too. */
  readonly source: string;
  /** Whether the receiving side can take more data. */
  readonly isReady: () => boolean;
  /** The most bytes that one step may pass on. */
  readonly bytesMax: number;
}

/**
 * Limits one port's share of each turn of the event loop, so that a busy database does not delay the others. Node alone
 * would read up to 2 MB from every ready socket in a turn.
 */
export class PortScheduler {
  readonly #work = new WorkQueue({ clock }, { sliceMs: SLICE_MS });
  /** Node performs a handshake after the call that starts it, where it cannot be timed. So one starts in each turn. */
  readonly #handshakes = new WorkQueue({ clock }, { sliceMs: Number.MIN_VALUE });

  /** Runs `start`, which opens a connection or begins its TLS handshake, in one of the port's turns. */
  open(source: string, { isTls }: { readonly isTls: boolean }, start: () => void): void {
    (isTls ? this.#handshakes : this.#work).run(source, start);
  }

  /**
   * Makes a stream emit its `data` events only in the port's turns. Meanwhile its buffer fills, which stops the sender.
   * Returns a function to call when `isReady` may have become true.
   */
  pace(stream: Readable, { source, isReady, bytesMax }: Flow): () => void {
    let isQueued = false;
    const step = (): boolean => {
      const size = stream.readableLength > bytesMax ? bytesMax : undefined;
      // Only a read that empties the buffer makes the stream emit `readable` again, or `end`.
      isQueued = isReady() && stream.read(size) !== null && stream.readableLength > 0;
      return isQueued;
    };
    const wake = (): void => {
      if (isQueued) return;
      isQueued = true;
      this.#work.run(source, step);
    };
    stream.on("readable", wake);
    return wake;
  }
}
