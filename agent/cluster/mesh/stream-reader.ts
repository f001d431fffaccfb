import { addAbortListener } from "node:events";

import type { Uint8ArrayList } from "uint8arraylist";

import { raceAbort } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { StreamReadOptions } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { type ChannelMessage, FRAME_BYTES_MAX, type StreamChannel } from "./stream-channel.ts";
import { ReceiveBuffer } from "./stream-receive-buffer.ts";
import { readRefusal } from "./wire-protocol.ts";

/** Connection attempts without any data, after which a stream fails. */
const TRIES = 10;
const RETRY_MS = 1000;
const STALL_CHECK_MS = 1000;

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly acquire: (signal: AbortSignal) => Promise<StreamChannel>;
  /** Takes back a channel on which nothing more is in flight. */
  readonly release: (channel: StreamChannel) => void;
  /** Returns this stream's current share of the memory for all streams. */
  readonly bufferBytes: () => number;
}

/** Receives a byte stream, over as many connections as it takes. */
export class StreamReader {
  readonly #deps: Deps;
  readonly #peer: MemberId;
  readonly #ticket: string;
  /** Aborts once `#outcome` is known. */
  readonly #ended = new AbortController();
  readonly #buffer = new ReceiveBuffer();
  #outcome: "complete" | { readonly error: unknown } | null = null;
  #channel: StreamChannel | null = null;
  #received = 0;
  #consumed = 0;
  #limit = 0;
  #tries = 0;
  #stalledMs = 0;
  #isAckScheduled = false;
  #wake: (() => void) | null = null;

  constructor(deps: Deps, { peer, ticket }: { readonly peer: MemberId; readonly ticket: string }) {
    this.#deps = deps;
    this.#peer = peer;
    this.#ticket = ticket;
  }

  async *chunks({ stallMs, signal }: StreamReadOptions): AsyncGenerator<Buffer> {
    signal.throwIfAborted();
    using _abort = addAbortListener(signal, () => this.fail(signal.reason));
    using _stall = this.#deps.clock.every(STALL_CHECK_MS, () => {
      this.#stalledMs = this.#buffer.hasChunk ? 0 : this.#stalledMs + STALL_CHECK_MS;
      if (this.#stalledMs > stallMs) this.fail(new AppError("peer_timeout", { peer: this.#peer }));
    });
    this.#stayConnected().catch((error: unknown) => this.fail(error));
    try {
      for (;;) {
        signal.throwIfAborted();
        if (this.#buffer.hasChunk) yield this.#take();
        else if (this.#outcome === "complete") return;
        else if (this.#outcome === null) await new Promise<void>((resolve) => (this.#wake = resolve));
        else throw this.#outcome.error;
      }
    } finally {
      this.fail(null);
    }
  }

  fail(error: unknown): void {
    this.#end({ error });
  }

  #end(outcome: "complete" | { readonly error: unknown }): void {
    if (this.#outcome !== null) return;
    this.#outcome = outcome;
    this.#ended.abort();
    this.#wake?.();
    const channel = this.#channel;
    if (channel === null) return;
    this.#acknowledge();
    channel.send({ type: "done" });
    [this.#channel, channel.listener] = [null, null];
    if (outcome === "complete") this.#deps.release(channel);
    else channel.close();
  }

  async #stayConnected(): Promise<void> {
    const { signal } = this.#ended;
    while (this.#tries < TRIES) {
      if (this.#tries > 0) await this.#deps.clock.sleep(RETRY_MS, signal);
      this.#tries += 1;
      const err = await this.#readUntilClosed(signal).catch((error: unknown) => error);
      if (signal.aborted) return;
      this.#deps.log.info({ peer: this.#peer, offset: this.#received, err }, "byte stream interrupted");
    }
    throw new AppError("peer_unreachable", { peer: this.#peer });
  }

  async #readUntilClosed(signal: AbortSignal): Promise<void> {
    const channel = await this.#deps.acquire(signal);
    if (signal.aborted) return this.#deps.release(channel);
    this.#channel = channel;
    channel.listener = {
      onMessage: (message) => this.#onMessage(message),
      onData: (data) => this.#onData(data),
    };
    channel.send({ type: "read", ticket: this.#ticket, ...this.#progress() });
    const closed = Promise.withResolvers<void>();
    using _closed = addAbortListener(channel.closed, () => closed.reject(channel.closed.reason));
    await raceAbort(closed.promise, signal);
  }

  #onMessage(message: ChannelMessage): void {
    if (message.type === "error") this.fail(readRefusal(this.#peer, message.refusal));
    else if (message.type === "end" && message.size === this.#received) this.#end("complete");
    else throw new Error("the sender's message is unexpected");
  }

  #onData(data: Uint8ArrayList): void {
    if (this.#received + data.byteLength > this.#limit + FRAME_BYTES_MAX)
      throw new Error("the sender exceeded the reader's limit");
    [this.#tries, this.#stalledMs] = [0, 0];
    this.#received += data.byteLength;
    this.#buffer.append(data, Math.min(this.#received, this.#deps.bufferBytes()));
    this.#scheduleAck();
  }

  #take(): Buffer {
    const chunk = this.#buffer.take();
    this.#consumed += chunk.length;
    this.#scheduleAck();
    return chunk;
  }

  /** Acknowledges, and wakes the consumer, once for all frames of an event loop turn. */
  #scheduleAck(): void {
    if (this.#isAckScheduled) return;
    this.#isAckScheduled = true;
    setImmediate(() => {
      this.#isAckScheduled = false;
      this.#acknowledge();
      this.#wake?.();
    });
  }

  #acknowledge(): void {
    this.#channel?.send({ type: "ack", ...this.#progress() });
  }

  #progress(): { readonly received: number; readonly limit: number } {
    this.#limit = Math.max(this.#limit, this.#consumed + this.#deps.bufferBytes());
    return { received: this.#received, limit: this.#limit };
  }
}
