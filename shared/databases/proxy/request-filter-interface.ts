/** Filtered client data to send to the database. If `ends` is true, nothing more may be sent afterwards. */
export interface Filtered {
  readonly pieces: readonly Uint8Array[];
  readonly ends: boolean;
}

/** Rewrites the requests of one connection, wherever the stream is cut into chunks. */
export interface RequestFilter {
  push(bytes: Uint8Array): Filtered;
}

/** A refused request becomes a call of this unknown name. The server's error quotes it, and comes in order with the other replies. */
export const REFUSED = "the read port refuses requests that may write";

export function concat(...parts: readonly ArrayLike<number>[]): Uint8Array {
  const whole = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}
