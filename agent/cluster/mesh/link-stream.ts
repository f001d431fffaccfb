import type { Stream } from "@libp2p/interface";
import { type Envelope, readEnvelope } from "./wire-protocol.ts";
import { type QueuedFrame, SendQueue } from "./send-queue.ts";
import { MESH_FRAME_BYTES_MAX, MESH_SEND_BUFFER_BYTES_MAX } from "#shared/lib/limits.ts";
import { batchWindowUpdates } from "./libp2p-tuning.ts";
import { encodeFrame, FrameDecoder, FrameViolation, heartbeatFrame } from "./frame-codec.ts";

const HEARTBEAT = heartbeatFrame();

interface LaneEvents {
  readonly onEnvelope: (envelope: Envelope) => void;
  /** Called whenever bytes arrive on a peer link's stream, including heartbeats. */
  readonly onData: () => void;
  /** The stream has ended, or the peer broke the protocol on it. Called at most once. */
  readonly onEnd: (violation: string | null) => void;
}

/** One bidirectional stream (control or bulk) of a peer link, carrying message envelopes. */
export class LinkStream {
  readonly #stream: Stream;
  readonly #events: LaneEvents;
  readonly #decoder: FrameDecoder;
  readonly #outbox: SendQueue;
  #ended = false;
  #hasSent = false;

  constructor(stream: Stream, events: LaneEvents) {
    this.#stream = stream;
    batchWindowUpdates(stream);
    this.#events = events;
    this.#decoder = new FrameDecoder(
      { onValue: (value) => this.#receive(value) },
      { bytesMax: MESH_FRAME_BYTES_MAX },
    );
    this.#outbox = new SendQueue({ stream }, { bytesMax: MESH_SEND_BUFFER_BYTES_MAX });
    this.#stream.addEventListener("close", () => this.#end(null));
    this.#stream.addEventListener("remoteCloseWrite", () => this.#end(null));
  }

  /** Starts reading, beginning with any data that the stream has buffered. */
  open(): void {
    this.#stream.addEventListener("message", ({ data }) => {
      if (this.#ended) return;
      this.#events.onData();
      try {
        this.#decoder.push(data);
      } catch (error) {
        if (!(error instanceof FrameViolation)) throw error;
        this.#end(error.message);
      }
    });
  }

  /** Pauses reading until `resume`. The current chunk is still delivered; the stream buffers the rest. */
  pause(): void {
    this.#stream.pause();
  }

  resume(): void {
    if (!this.#ended) this.#stream.resume();
  }

  /** Queues an envelope. Returns null if the buffer is full or the stream is closed. Throws `too_large`. */
  send(envelope: Envelope): QueuedFrame | null {
    this.#hasSent = true;
    return this.#outbox.push(encodeFrame(JSON.stringify(envelope), MESH_FRAME_BYTES_MAX));
  }

  cancel(frame: QueuedFrame): boolean {
    return this.#outbox.cancel(frame);
  }

  /** Sends a heartbeat so that the stream does not appear idle, unless other data is queued. */
  sendHeartbeat(): void {
    if (this.#outbox.waitingBytes === 0) this.#outbox.push(HEARTBEAT);
  }

  /** Returns whether anything other than heartbeats was queued since the previous call. */
  sentSinceLastCheck(): boolean {
    const hasSent = this.#hasSent;
    this.#hasSent = false;
    return hasSent;
  }

  flush(): void {
    this.#outbox.flush();
  }

  /** Stops reading and sending, and discards queued frames. The stream itself closes with its connection. */
  close(): void {
    this.#ended = true;
    this.#outbox.close();
  }

  #receive(value: unknown): void {
    if (this.#ended) return;
    const envelope = readEnvelope(value);
    if (envelope === null) throw new FrameViolation("the frame has an unknown envelope type");
    this.#events.onEnvelope(envelope);
  }

  #end(violation: string | null): void {
    if (this.#ended) return;
    this.#ended = true;
    this.#events.onEnd(violation);
    this.#outbox.close();
  }
}
