import type { Connection, Stream } from "@libp2p/interface";
import { type Static, Type } from "typebox";
import { Uint8ArrayList } from "uint8arraylist";

import { collectBuffersAfter } from "#agent/lib/garbage-collection.ts";
import { StreamTicket } from "#agent/lib/rpc.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import { encodeFrame, heartbeatFrame } from "./frame-codec.ts";
import { batchWindowUpdates } from "./libp2p-tuning.ts";

/** A frame's header is its body's length, big-endian. `DATA_FLAG` in it marks raw bytes; other bodies are JSON. */
export const HEADER_BYTES = 4;
const DATA_FLAG = 2 ** 31;
/** With its own header and that of yamux, a frame of this size fits into one Noise message. */
export const FRAME_BYTES_MAX = 65_500;
/** The most that one byte stream buffers at either end. It allows 400 MB/s at a round trip of 20 ms. */
export const STREAM_BUFFER_BYTES_MAX = 8 * 2 ** 20;
const HEARTBEAT_MS = 5000;
const MISSED_HEARTBEATS_MAX = 3;
const CLOSE_MS_MAX = 1000;

const Offset = Type.Integer({ minimum: 0 });
const Message = Type.Union([
  /** The reader has all bytes before `received`, and has space for those before `limit`. */
  Type.Object({ type: Type.Literal("ack"), received: Offset, limit: Offset }),
  /** The reader starts or resumes a stream. */
  Type.Object({ type: Type.Literal("read"), ticket: StreamTicket, received: Offset, limit: Offset }),
  /** The reader has finished or given up. */
  Type.Object({ type: Type.Literal("done") }),
  Type.Object({ type: Type.Literal("end"), size: Offset }),
  Type.Object({ type: Type.Literal("error"), refusal: Type.Object({}) }),
]);
const messages = lazyValidator(Message);
export type ChannelMessage = Static<typeof Message>;

/** A listener that throws closes its channel. */
interface ChannelListener {
  readonly onMessage: (message: ChannelMessage) => void;
  readonly onData?: (data: Uint8ArrayList) => void;
}

/** Copies bytes into a data frame, which reuses `spare` if that has about the right size. */
export function dataFrame(bytes: Uint8Array, spare?: ArrayBufferLike): Buffer {
  const length = HEADER_BYTES + bytes.length;
  const frame =
    spare && spare.byteLength >= length && spare.byteLength <= 2 * length
      ? Buffer.from(spare, 0, length)
      : Buffer.allocUnsafeSlow(length);
  frame.writeUInt32BE(DATA_FLAG + bytes.length);
  frame.set(bytes, HEADER_BYTES);
  return frame;
}

/**
 * Carries one byte stream at a time between two hosts. A channel has a TCP connection to itself, so that no Raft
 * message waits behind its data or its retransmissions.
 */
export class StreamChannel {
  listener: ChannelListener | null = null;
  readonly #connection: Connection;
  readonly #stream: Stream;
  readonly #input = new Uint8ArrayList();
  readonly #closed = new AbortController();
  readonly #heartbeat: Disposable;
  #missedHeartbeats = 0;

  constructor(clock: Clock, connection: Connection, stream: Stream) {
    this.#connection = connection;
    this.#stream = stream;
    batchWindowUpdates(stream, 2 * STREAM_BUFFER_BYTES_MAX);
    this.#heartbeat = clock.every(HEARTBEAT_MS, () => {
      this.#missedHeartbeats += 1;
      if (this.#missedHeartbeats > MISSED_HEARTBEATS_MAX) this.close();
      else this.sendFrame(heartbeatFrame());
    });
    stream.addEventListener("close", () => this.close());
    stream.addEventListener("remoteCloseWrite", () => this.close());
    stream.addEventListener("message", ({ data }) => {
      this.#missedHeartbeats = 0;
      try {
        if (!this.closed.aborted) this.#decode(data);
      } catch (error) {
        this.close(error);
      }
    });
  }

  get peer(): string {
    return this.#connection.remotePeer.toString();
  }

  get closed(): AbortSignal {
    return this.#closed.signal;
  }

  send(message: ChannelMessage): void {
    this.sendFrame(encodeFrame(JSON.stringify(message), FRAME_BYTES_MAX));
  }

  sendFrame(frame: Uint8Array): void {
    if (this.closed.aborted) return;
    try {
      this.#stream.send(frame);
      collectBuffersAfter(frame.length);
      if (this.#stream.writeBufferLength > 2 * STREAM_BUFFER_BYTES_MAX) this.close();
    } catch (error) {
      this.close(error);
    }
  }

  close(reason?: unknown): void {
    if (this.closed.aborted) return;
    this.#heartbeat[Symbol.dispose]();
    this.#closed.abort(reason);
    this.#connection
      .close({ signal: AbortSignal.timeout(CLOSE_MS_MAX) })
      .catch(() => this.#connection.abort(new Error("close failed")));
  }

  #decode(data: Uint8Array | Uint8ArrayList): void {
    const input = this.#input;
    collectBuffersAfter(data.byteLength);
    input.append(data);
    while (input.byteLength >= HEADER_BYTES && !this.closed.aborted) {
      const header = input.getUint32(0);
      const length = header % DATA_FLAG;
      if (length > FRAME_BYTES_MAX) throw new Error("a frame is too large");
      if (input.byteLength < HEADER_BYTES + length) return;
      const body = input.sublist(HEADER_BYTES, HEADER_BYTES + length);
      input.consume(HEADER_BYTES + length);
      if (header >= DATA_FLAG) this.listener?.onData?.(body);
      else if (length > 0) this.listener?.onMessage(parseMessage(body));
    }
  }
}

function parseMessage(body: Uint8ArrayList): ChannelMessage {
  const message: unknown = JSON.parse(Buffer.from(body.subarray()).toString());
  if (!messages.Check(message)) throw new Error("a message has an unknown format");
  return message;
}
