// Tarantool's binary protocol: https://www.tarantool.io/en/doc/latest/reference/internals/box_protocol/

import { portUser } from "#shared/databases/proxy-user-variants.ts";

import {
  concat,
  REFUSED,
  type Filtered,
  type RequestFilter,
} from "#shared/databases/proxy/request-filter-interface.ts";
import { arrayAt, mapAt, textAt, uintAt } from "#shared/databases/proxy/messagepack.ts";

const KEY = { type: 0x00, sync: 0x01, tuple: 0x21, function: 0x22, user: 0x23 };
const [AUTH, CALL] = [7, 10];
/** Request types that write: INSERT, REPLACE, UPDATE, DELETE, UPSERT and INSERT_ARROW. */
const WRITES: ReadonlySet<number> = new Set([2, 3, 4, 5, 9, 17]);
/** How many bytes of a Tarantool request the proxy buffers. The rest is streamed. */
const HEAD_BYTES_MAX = 4096;
/** Size of the longest MessagePack integer. */
const UINT_BYTES_MAX = 9;

const UTF8 = new TextEncoder();

/**
 * Blocks writes to a Tarantool primary. The application logs in as the read-only variant of its user (the scramble does
 * not depend on the name). Calls, `eval` and SQL of other users pass, as they may be reads. If they write, `safe` still
 * holds: Tarantool itself waits for the quorum.
 */
export class IprotoFilter implements RequestFilter {
  readonly #applicationUser: string | null;
  #pending: Uint8Array = new Uint8Array();
  /** The bytes of the current Tarantool request that follow its buffered start. */
  #rest = { bytes: 0, passes: true };

  constructor(applicationUser: string | null) {
    this.#applicationUser = applicationUser;
  }

  push(chunk: Uint8Array): Filtered {
    const pieces: Uint8Array[] = [];
    let bytes = this.#pending.length === 0 ? chunk : concat(this.#pending, chunk);
    for (;;) {
      const rest = bytes.subarray(0, this.#rest.bytes);
      if (this.#rest.passes && rest.length > 0) pieces.push(rest);
      this.#rest.bytes -= rest.length;
      this.#pending = bytes = bytes.subarray(rest.length);
      const size = uintAt(bytes, 0);
      if (size === null) return { pieces, ends: bytes.length >= UINT_BYTES_MAX };
      const end = size.end + Math.min(size.value, HEAD_BYTES_MAX);
      if (bytes.length < end) return { pieces, ends: false };
      const verdict = this.#decide(bytes.subarray(size.end, end));
      if (verdict === "malformed") return { pieces, ends: true };
      const passes = verdict === "pass";
      pieces.push(passes ? bytes.subarray(0, end) : concat(uint32(0xce, verdict.length), verdict));
      this.#rest = { bytes: size.end + size.value - end, passes };
      bytes = bytes.subarray(end);
    }
  }

  /** Decides whether a Tarantool request passes the read-only filter. A byte array result is sent instead. */
  #decide(head: Uint8Array): "pass" | "malformed" | Uint8Array {
    const header = headerOf(head);
    if (header === null) return "malformed";
    if (header.type === AUTH && this.#applicationUser !== null)
      return rename(head, header.end, this.#applicationUser) ?? "pass";
    if (!WRITES.has(header.type)) return "pass";
    const body = concat([0x82, KEY.tuple, 0x90, KEY.function], text(REFUSED));
    return concat([0x82, KEY.type, CALL, KEY.sync], header.sync, body);
  }
}

/** Parses a Tarantool request header. The request ID (`sync`) stays encoded, as it may have 64 bits. */
function headerOf(head: Uint8Array): { type: number; sync: ArrayLike<number>; end: number } | null {
  const map = mapAt(head, 0);
  if (map === null) return null;
  let [type, end] = [0, map.end];
  let sync: ArrayLike<number> = [0];
  for (let n = 0; n < map.value; n += 1) {
    const key = uintAt(head, end);
    const field = key && uintAt(head, key.end);
    if (key === null || field === null) return null;
    if (key.value === KEY.type) type = field.value;
    if (key.value === KEY.sync) sync = head.subarray(key.end, field.end);
    end = field.end;
  }
  return { type, sync, end };
}

/** Rewrites an AUTH request to the read-only variant of `user`. Returns null if it names another user. */
function rename(request: Uint8Array, body: number, user: string): Uint8Array | null {
  let key = uintAt(request, mapAt(request, body)?.end ?? Infinity);
  if (key?.value === KEY.tuple) {
    // In an AUTH request, the authentication method and password scramble may precede the user name.
    const method = textAt(request, arrayAt(request, key.end)?.end ?? Infinity);
    const scramble = method && textAt(request, method.end + method.value);
    key = scramble && uintAt(request, scramble.end + scramble.value);
  }
  const name = key && textAt(request, key.end);
  if (key?.value !== KEY.user || name === null) return null;
  const end = name.end + name.value;
  if (new TextDecoder().decode(request.subarray(name.end, end)) !== user) return null;
  return concat(request.subarray(0, key.end), text(portUser(user, "read")), request.subarray(end));
}

function text(value: string): Uint8Array {
  const bytes = UTF8.encode(value);
  return concat(uint32(0xdb, bytes.length), bytes);
}

function uint32(marker: number, value: number): Uint8Array {
  return Uint8Array.of(marker, value >>> 24, value >>> 16, value >>> 8, value);
}
