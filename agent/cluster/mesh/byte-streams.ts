import { randomUUID } from "node:crypto";

import type { Log } from "#agent/ports/log.ts";
import type {
  ByteSource,
  ByteStreams,
  PeerAddresses,
  StreamOffer,
  StreamReadOptions,
} from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { STREAM_CHANNELS_MAX } from "./libp2p-node.ts";
import type { MeshHandlers } from "./message-dispatch-table.ts";
import { ChannelPool, type ChannelPoolDeps, DIAL_BACK_METHOD } from "./stream-channel-pool.ts";
import { STREAM_BUFFER_BYTES_MAX, type StreamChannel } from "./stream-channel.ts";
import { StreamReader } from "./stream-reader.ts";
import { StreamSender } from "./stream-sender.ts";
import { SendWindow } from "./stream-window.ts";

/** Byte streams that one agent sends and reads at once. The other half of the channels may be idle. */
export const BYTE_STREAMS_MAX = STREAM_CHANNELS_MAX / 2;
/** Buffer memory that an agent's byte streams share equally. */
const SHARED_BUFFER_BYTES = 32 * 2 ** 20;

interface Deps extends ChannelPoolDeps {
  readonly log: Log;
  readonly handlers: MeshHandlers;
}

/** The mesh's byte streams. A ticket is valid only for the peer to which it was offered. */
export class MeshStreams implements ByteStreams {
  readonly channels: ChannelPool;
  readonly #deps: Deps;
  readonly #offers = new Map<string, { readonly to: MemberId; readonly sender: StreamSender }>();
  readonly #readers = new Map<StreamReader, MemberId>();

  constructor(deps: Deps) {
    this.#deps = deps;
    this.channels = new ChannelPool(deps, (channel) => this.#serve(channel));
    deps.handlers.onRequest(DIAL_BACK_METHOD, async (from, _body, signal) => {
      await this.channels.dialBack(from, signal);
      return null;
    });
  }

  offer(to: MemberId, source: ByteSource): StreamOffer {
    this.#requireCapacity();
    const { clock, handlers } = this.#deps;
    const ticket = randomUUID();
    const sender = new StreamSender({
      clock,
      source,
      bufferBytes: () => this.#bufferBytes(),
      refusalOf: (error) => handlers.refusalOf(error, to, "byte stream"),
    });
    this.#offers.set(ticket, { to, sender });
    sender.ended.addEventListener("abort", () => this.#offers.delete(ticket));
    return { ticket, [Symbol.dispose]: () => sender[Symbol.dispose]() };
  }

  hasOfferFor(peer: MemberId): boolean {
    return this.#offers.values().some(({ to }) => to === peer);
  }

  async *read(
    from: MemberId | PeerAddresses,
    ticket: string,
    options: StreamReadOptions,
  ): AsyncGenerator<Buffer> {
    this.#requireCapacity();
    const peer = typeof from === "string" ? from : from.peer;
    const reader = new StreamReader(
      {
        ...this.#deps,
        acquire: (signal) =>
          typeof from === "string"
            ? this.channels.acquire(from, signal)
            : this.channels.dial(from, "reader", signal),
        release: (channel) => this.channels.release(channel),
        bufferBytes: () => this.#bufferBytes(),
      },
      { peer, ticket },
    );
    this.#readers.set(reader, peer);
    try {
      yield* reader.chunks(options);
    } finally {
      this.#readers.delete(reader);
    }
  }

  /** Ends all streams to and from a peer, which cannot resume them. */
  endAllOf(peer: MemberId): void {
    for (const { to, sender } of this.#offers.values()) if (to === peer) sender[Symbol.dispose]();
    for (const [reader, from] of this.#readers)
      if (from === peer) reader.fail(new AppError("peer_unreachable", { peer }));
    this.channels.closeAllOf(peer);
  }

  #serve(channel: StreamChannel): void {
    const window = new SendWindow(this.#deps.clock);
    let sender: StreamSender | null = null;
    channel.listener = {
      onMessage: (message) => {
        if (message.type === "ack") {
          sender?.acknowledge(message);
        } else if (message.type === "done") {
          sender?.[Symbol.dispose]();
          sender = null;
        } else if (message.type === "read" && sender === null) {
          sender = this.#redeem(channel, message.ticket);
          sender?.attach(channel, window, message);
        } else throw new Error("the reader's message is unexpected");
      },
    };
  }

  #redeem(channel: StreamChannel, ticket: string): StreamSender | null {
    const offer = this.#offers.get(ticket);
    if (offer?.to === channel.peer) return offer.sender;
    const facts = { what: "resume the transfer", reason: "the data must be sent again from the start" };
    channel.send({ type: "error", refusal: new AppError("change_refused", facts).toRefusal() });
    return null;
  }

  get #count(): number {
    return this.#offers.size + this.#readers.size;
  }

  #requireCapacity(): void {
    if (this.#count >= BYTE_STREAMS_MAX)
      throw new AppError("overloaded", { what: "the number of transfers" });
  }

  #bufferBytes(): number {
    return Math.min(STREAM_BUFFER_BYTES_MAX, Math.floor(SHARED_BUFFER_BYTES / this.#count));
  }
}
