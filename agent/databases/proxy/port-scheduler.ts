import type { Readable } from "node:stream";

import { WorkQueue } from "#agent/lib/fair-scheduling/work-queue.ts";

/** How long one port's traffic may occupy the proxy's thread before the other ports' sockets are read. */
const SLICE_MS = 0.25;
/** Small chunks skip the queue, whose cost would exceed theirs. A turn has room for this many. */
const SMALL_CHUNKS = { bytesMax: 1024, countMax: 100 };

const clock = { monotonicMs: () => performance.now() };

interface Flow {
  /** The client's address. A port's clients take turns too. */
  readonly source: string;
  /** Whether the receiving side can take more data. */
  readonly isReady: () => boolean;
  /** The most bytes that one step may pass on. */
  readonly bytesMax: number;
  readonly deliver: (bytes: Buffer) => void;
}

/**
 * Limits one port's share of each turn of the event loop, so that a busy database does not delay the others. Node alone
 * would read up to 2 MB from every ready socket in a turn.
 */
export class PortScheduler {
  readonly #work = new WorkQueue({ clock }, { sliceMs: SLICE_MS });
  /** Node performs a handshake after the call that starts it, where it cannot be timed. So one starts in each turn. */
  readonly #handshakes = new WorkQueue({ clock }, { sliceMs: Number.MIN_VALUE });
  #smallChunks = 0;

  /** Runs `start`, which opens a connection or begins its TLS handshake, in one of the port's turns. */
  open(source: string, { isTls }: { readonly isTls: boolean }, start: () => void): void {
    (isTls ? this.#handshakes : this.#work).run(source, start);
  }

  /**
   * Passes a stream's data on, only in the port's turns. Otherwise the stream is paused, which stops the sender. Returns
   * a function to call when `isReady` may have become true.
   */
  pace(stream: Readable, { source, isReady, bytesMax, deliver }: Flow): () => void {
    let isQueued = false;
    const step = (): boolean => {
      // `read` emits the `data` event.
      if (isReady()) stream.read(Math.min(stream.readableLength, bytesMax));
      if (stream.readableLength === 0) stream.resume();
      isQueued = stream.readableLength > 0 && isReady();
      return isQueued;
    };
    const wake = (): void => {
      if (isQueued || !stream.isPaused()) return;
      isQueued = true;
      this.#work.run(source, step);
    };
    stream.on("data", (bytes: Buffer) => {
      if (isQueued || (isReady() && this.#maySkipQueue(bytes))) return deliver(bytes);
      stream.pause().unshift(bytes);
      wake();
    });
    stream.resume();
    return wake;
  }

  #maySkipQueue({ length }: Buffer): boolean {
    if (length > SMALL_CHUNKS.bytesMax || this.#smallChunks === SMALL_CHUNKS.countMax) return false;
    this.#smallChunks += 1;
    if (this.#smallChunks === SMALL_CHUNKS.countMax) setImmediate(() => (this.#smallChunks = 0));
    return true;
  }
}
