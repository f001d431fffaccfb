import type { Clock } from "#agent/ports/clock.ts";
import type { ByteSource } from "#agent/ports/mesh-transport.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import {
  type ChannelMessage,
  dataFrame,
  FRAME_BYTES_MAX,
  HEADER_BYTES,
  type StreamChannel,
} from "./stream-channel.ts";
import type { SendWindow } from "./stream-window.ts";

/** An offer is withdrawn once its reader has taken nothing for a whole such interval. */
const IDLE_MS = 60_000;

interface Deps {
  readonly clock: Clock;
  readonly source: ByteSource;
  /** Returns this stream's current share of the memory for all streams. */
  readonly bufferBytes: () => number;
  readonly refusalOf: (error: unknown) => Refusal;
}

interface Progress {
  readonly received: number;
  readonly limit: number;
}

interface SentFrame {
  readonly frame: Buffer;
  readonly atMs: number;
  readonly inFlightBytes: number;
}

/** Sends a byte stream. It keeps frames until they are acknowledged, so that even a pipe's content can be resumed. */
export class StreamSender implements Disposable {
  readonly #deps: Deps;
  readonly #ended = new AbortController();
  readonly #idleTimer: Disposable;
  #path: { readonly channel: StreamChannel; readonly window: SendWindow } | null = null;
  /** The frames between the offsets `#received` and `#read`: first those in flight, then those to be sent. */
  #inFlight: SentFrame[] = [];
  #unsent: Buffer[] = [];
  /** Acknowledged frames, for reuse. Each new frame removes one, so they add nothing to the peak memory. */
  readonly #spare: ArrayBufferLike[] = [];
  #received = 0;
  #sent = 0;
  #read = 0;
  #limit = 0;
  #outcome: ChannelMessage | null = null;
  #isOutcomeSent = false;
  #isActive = true;
  #wake: (() => void) | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#idleTimer = deps.clock.every(IDLE_MS, () => {
      // The deadline for a slow source is the reader's.
      const awaitsSource =
        this.#path?.channel.closed.aborted === false && this.#unsent.length === 0 && this.#outcome === null;
      if (!this.#isActive && !awaitsSource) this[Symbol.dispose]();
      this.#isActive = false;
    });
  }

  get ended(): AbortSignal {
    return this.#ended.signal;
  }

  /** Starts the stream on a channel, or resumes it there at the reader's offset. */
  attach(channel: StreamChannel, window: SendWindow, progress: Progress): void {
    const previous = this.#path;
    previous?.channel.close();
    this.acknowledge(progress);
    this.#path = { channel, window };
    this.#unsent = [...this.#inFlight.map(({ frame }) => frame), ...this.#unsent];
    [this.#inFlight, this.#sent, this.#isOutcomeSent] = [[], this.#received, false];
    if (previous === null) void this.#readSource();
    else this.#flush();
  }

  /** Releases the frames that the reader has. Throws if its offset is not the end of one. */
  acknowledge({ received, limit }: Progress): void {
    const bytes = received - this.#received;
    let last: SentFrame | undefined;
    while (this.#received < received && (last = this.#inFlight.shift())) {
      this.#received += last.frame.length - HEADER_BYTES;
      this.#spare.push(last.frame.buffer);
    }
    if (this.#received !== received) throw new Error("the reader's offset does not match what was sent");
    if (last)
      this.#path?.window.acknowledge(bytes, this.#deps.clock.monotonicMs() - last.atMs, last.inFlightBytes);
    [this.#limit, this.#isActive] = [limit, true];
    this.#flush();
  }

  [Symbol.dispose](): void {
    if (this.ended.aborted) return;
    this.#idleTimer[Symbol.dispose]();
    this.#ended.abort();
    if (!this.#isOutcomeSent) this.#path?.channel.close();
    this.#wake?.();
  }

  async #readSource(): Promise<void> {
    try {
      for await (const chunk of this.#deps.source(this.ended)) {
        if (chunk.length === 0) this.#path?.channel.sendFrame(dataFrame(chunk));
        for (let at = 0; at < chunk.length && !this.ended.aborted;) {
          // Frames of equal size can reuse each other's memory.
          const frames = Math.ceil(chunk.length / Math.min(FRAME_BYTES_MAX, this.#windowBytes() / 2));
          const frameBytes = Math.ceil(chunk.length / frames);
          const bytes = chunk.subarray(at, at + frameBytes);
          at += bytes.length;
          this.#read += bytes.length;
          this.#unsent.push(dataFrame(bytes, this.#spare.pop()));
          this.#flush();
          if (this.#unsent.length > 0) await new Promise<void>((resolve) => (this.#wake = resolve));
        }
        if (this.ended.aborted) return;
      }
      this.#outcome = { type: "end", size: this.#read };
    } catch (error) {
      if (!this.ended.aborted) this.#outcome = { type: "error", refusal: this.#deps.refusalOf(error) };
    }
    this.#flush();
  }

  #windowBytes(): number {
    return Math.min(this.#path?.window.bytes ?? 0, this.#deps.bufferBytes());
  }

  #flush(): void {
    const channel = this.#path?.channel;
    if (channel === undefined || channel.closed.aborted || this.ended.aborted) return;
    const limit = Math.min(this.#limit, this.#received + this.#windowBytes());
    while (this.#sent < limit) {
      const frame = this.#unsent.shift();
      if (frame === undefined) break;
      this.#sent += frame.length - HEADER_BYTES;
      this.#isActive = true;
      this.#inFlight.push({
        frame,
        atMs: this.#deps.clock.monotonicMs(),
        inFlightBytes: this.#sent - this.#received,
      });
      channel.sendFrame(frame);
    }
    if (this.#unsent.length > 0) return;
    this.#wake?.();
    if (this.#outcome === null || this.#isOutcomeSent) return;
    this.#isOutcomeSent = true;
    channel.send(this.#outcome);
  }
}
