import type { SentCommand } from "./redis-command-parser.ts";

/** Filtered client data to send to the database. If `ends` is true, nothing more may be sent afterwards. */
export interface Filtered {
  readonly pieces: readonly Uint8Array[];
  readonly ends: boolean;
  /** The Redis commands that the client's data completed, if the filter always parses it. Null if it is invalid. */
  readonly commands?: readonly SentCommand[] | null;
}

/** Rewrites the requests of one connection, wherever the stream is cut into chunks. */
export interface RequestFilter {
  push(bytes: Uint8Array): Filtered;
}

/** A refused request becomes a call of this unknown name. The server's error quotes it, and comes in order with the other replies. */
export const REFUSED = "the read port refuses requests that may write";

/** Like `subarray`, but allocates nothing for the common case of a whole chunk. */
export function sliceOf(bytes: Uint8Array, from: number, to: number): Uint8Array {
  return to - from === bytes.length ? bytes : bytes.subarray(from, to);
}

export function concat(...parts: readonly ArrayLike<number>[]): Uint8Array {
  const whole = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}
