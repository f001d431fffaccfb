import { CommandReader } from "./redis-command-parser.ts";
import { uintAt } from "./messagepack.ts";
import { concat } from "./request-filter-interface.ts";

/** Enough bytes to read the length of a TLS record or a Tarantool packet. */
const HEAD_BYTES = 9;
const TLS_HANDSHAKE = 0x16;

export function isTls(firstChunk: Uint8Array | undefined): boolean {
  return firstChunk?.[0] === TLS_HANDSHAKE;
}

/** Finds the end of a connection's first request: a Redis command, a Tarantool packet or a TLS record. */
export class FirstRequest {
  readonly #commands = new CommandReader();
  #head: Uint8Array = new Uint8Array();
  #bytes = 0;

  /**
   * Whether these bytes end a client's first request. Also true for other protocols: PostgreSQL limits the time for a
   * login itself, and the other engines refuse them.
   */
  isCompleteAfter(bytes: Uint8Array): boolean {
    this.#bytes += bytes.length;
    this.#head = concat(this.#head, bytes.subarray(0, HEAD_BYTES - this.#head.length));
    const [type = 0, version = 3, , high = 0, low = 0] = this.#head;
    // A TLS handshake record: RFC 8446, 5.1.
    if (type === TLS_HANDSHAKE && version === 3) return this.#bytes >= 5 + high * 256 + low;
    // A Tarantool packet starts with its length as a MessagePack integer.
    if (type >= 0xcc && type <= 0xcf) {
      const size = uintAt(this.#head, 0);
      return size !== null && this.#bytes >= size.end + size.value;
    }
    return this.#commands.push(bytes)?.length !== 0;
  }
}
