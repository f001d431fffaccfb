// Streaming parser for Redis replies in RESP2 and RESP3.
// https://redis.io/docs/latest/develop/reference/protocol-spec/

const [LF, CR, MINUS, PLUS, ZERO, NINE] = [10, 13, 45, 43, 48, 57];
const typeBytes = (signs: string): ReadonlySet<number> =>
  new Set(signs.split("").map((sign) => sign.charCodeAt(0)));
/** RESP types followed by a length, that many bytes, and CRLF. */
const BULK_TYPES = typeBytes("$=!");
/** RESP types followed by a count and that many values (arrays) or pairs (maps). */
const ARRAY_TYPES = typeBytes("*~>");
const MAP_TYPES = typeBytes("%|");
const ALL_TYPES = typeBytes("+-:_#,($=!*~>%|");
/** RESP3 attribute: metadata about the next value. */
const ATTRIBUTE = 124;
/** RESP3 push: an unsolicited message. */
const PUSH = 62;

/** Redis's reply to a command that is queued in a transaction. */
const QUEUED = "+QUEUED";
/** Redis's refusal of a write under `min-replicas-to-write`. EXEC and scripts add their own text around it. */
const NO_REPLICAS = /^-(?:EXECABORT .*)?NOREPLICAS Not enough good replicas/;
/** How much of a status or error line is kept. */
const TEXT_MAX = 96;

/** Finds Redis reply boundaries in a stream, regardless of how it is chunked. */
export class ReplyReader {
  /** Values remaining in the current Redis reply. At 0, the next byte starts a new reply. */
  #values = 0;
  #bulkBytesLeft = 0;
  /** Parser state of the current RESP line: its type byte (0 before the line starts) and its number so far. */
  #lineType = 0;
  #number = 0;
  #isNegative = false;
  /** The start of the reply's latest status or error line, with its type byte. */
  #text = "";

  /** RESP type byte of the most recent Redis reply. */
  type = 0;
  /** Whether any reply so far was a NOREPLICAS error or contained one. */
  hasNoReplicasError = false;

  get isComplete(): boolean {
    return this.#values === 0;
  }

  get isPush(): boolean {
    return this.type === PUSH;
  }

  get isError(): boolean {
    return this.type === MINUS;
  }

  /** The start of a status or error reply; empty for other types. Null until enough of it has been read. */
  get text(): string | null {
    if (this.type !== PLUS && this.type !== MINUS) return "";
    return this.isComplete || this.#text.length === TEXT_MAX ? this.#text : null;
  }

  get isQueued(): boolean {
    return this.text === QUEUED;
  }

  /** Reads to the end of the reply or the chunk and returns that offset. Returns null for invalid RESP. */
  read(bytes: Uint8Array, from: number): number | null {
    let at = from;
    if (this.#values === 0) {
      this.#values = 1;
      this.type = bytes[at] ?? 0;
    }
    while (at < bytes.length && this.#values > 0) {
      if (this.#bulkBytesLeft > 0) {
        const passed = Math.min(this.#bulkBytesLeft, bytes.length - at);
        this.#bulkBytesLeft -= passed;
        at += passed;
        if (this.#bulkBytesLeft === 0) this.#values -= 1;
        continue;
      }
      const byte = bytes[at] ?? 0;
      at += 1;
      if (this.#lineType === 0) {
        if (!ALL_TYPES.has(byte)) return null;
        this.#lineType = byte;
        this.#number = 0;
        this.#isNegative = false;
        if (byte === PLUS || byte === MINUS) this.#text = String.fromCharCode(byte);
      } else if (byte === LF) this.#endLine();
      else if (this.#lineType === PLUS || this.#lineType === MINUS) {
        if (byte !== CR && this.#text.length < TEXT_MAX) this.#text += String.fromCharCode(byte);
      } else if (byte === MINUS) this.#isNegative = true;
      else if (byte >= ZERO && byte <= NINE) this.#number = this.#number * 10 + byte - ZERO;
    }
    return at;
  }

  #endLine(): void {
    const sign = this.#lineType;
    this.#lineType = 0;
    if (sign === MINUS) this.hasNoReplicasError ||= NO_REPLICAS.test(this.#text);
    const number = this.#isNegative ? -1 : this.#number;
    if (BULK_TYPES.has(sign)) {
      if (number >= 0) this.#bulkBytesLeft = number + 2;
      else this.#values -= 1;
    } else if (ARRAY_TYPES.has(sign)) this.#values += Math.max(0, number) - 1;
    else if (MAP_TYPES.has(sign)) this.#values += 2 * Math.max(0, number) - (sign === ATTRIBUTE ? 0 : 1);
    else this.#values -= 1;
  }
}
