import type { ByteSource, ByteStreams, StreamOffer, StreamReadOptions } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** Like the real ones, the chunks that arrive share a buffer, and are cut elsewhere than the source's. */
const CHUNK_BYTES = 65_500;

/** In-memory byte streams among the hosts that share this object. They never break or stall. */
export class FakeStreams implements ByteStreams {
  readonly #offers = new Map<string, ByteSource>();
  #tickets = 0;

  offer(_to: MemberId, source: ByteSource): StreamOffer {
    const ticket = `ticket-${(this.#tickets += 1)}`;
    this.#offers.set(ticket, source);
    return { ticket, [Symbol.dispose]: () => void this.#offers.delete(ticket) };
  }

  async *read(_from: unknown, ticket: string, { signal }: StreamReadOptions): AsyncGenerator<Buffer> {
    const source = this.#offers.get(ticket);
    if (source === undefined)
      throw new AppError("change_refused", { what: "resume the transfer", reason: "it was not offered" });
    this.#offers.delete(ticket);
    const buffer = Buffer.alloc(CHUNK_BYTES);
    for await (const chunk of source(signal))
      for (let at = 0; at < chunk.length; at += CHUNK_BYTES) {
        signal.throwIfAborted();
        const part = chunk.subarray(at, at + CHUNK_BYTES);
        buffer.set(part);
        yield buffer.subarray(0, part.length);
      }
  }
}
