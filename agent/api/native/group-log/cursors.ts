import { randomUUID } from "node:crypto";
import { deflateRawSync, inflateRawSync } from "node:zlib";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { GROUP_LOG_CURSOR_CHARS_MAX } from "#shared/contract/group-log.ts";
import { AppError } from "#shared/errors/app-error.ts";

const DECODED_BYTES_MAX = 1024 * 1024;
const STORED_CHARS_MAX = 16 * 1024 * 1024;
const STORED_PREFIX = "stored.";

/** How far the output of one instance on one host has been read. */
const Position = Type.Object({
  host: Type.Integer(),
  uuid: Type.String(),
  /** The host's cursor. Empty at the start of the output, and null if only its last lines are to be read. */
  at: Type.Union([Type.String({ maxLength: 500, pattern: "^[\\w=;.]*$" }), Type.Null()]),
  /** Set while it may have output that the client has yet to get in this round. */
  isDue: Type.Boolean(),
});
export type Position = Readonly<Static<typeof Position>>;

const Cursor = Type.Object({
  /** The registry's index at the last request. All output of a later instance is new. */
  index: Type.Integer(),
  positions: Type.Array(Position),
});
export type Cursor = Readonly<Static<typeof Cursor>>;

/** A cursor holds its own state, so any agent can continue it. This agent stores one that is too long for a URL. */
export class Cursors {
  readonly #stored = new Map<string, string>();
  #storedChars = 0;

  encode(cursor: Cursor): string {
    const text = deflateRawSync(JSON.stringify(cursor)).toString("base64url");
    if (text.length <= GROUP_LOG_CURSOR_CHARS_MAX) return text;
    const key = `${STORED_PREFIX}${randomUUID()}`;
    this.#stored.set(key, text);
    this.#storedChars += text.length;
    for (const [oldest, { length }] of this.#stored) {
      if (this.#storedChars <= STORED_CHARS_MAX) break;
      this.#stored.delete(oldest);
      this.#storedChars -= length;
    }
    return key;
  }

  /** The client may have made the result up. */
  decode(given: string): Cursor {
    const text = given.startsWith(STORED_PREFIX) ? (this.#stored.get(given) ?? "") : given;
    try {
      const json = inflateRawSync(Buffer.from(text, "base64url"), { maxOutputLength: DECODED_BYTES_MAX });
      const cursor: unknown = JSON.parse(json.toString());
      Value.Assert(Cursor, cursor);
      return cursor;
    } catch {
      throw new AppError("bad_request", {
        field: "cursor",
        rule: "is invalid or has expired; start without one",
      });
    }
  }
}
