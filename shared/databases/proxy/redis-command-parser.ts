// Streaming parser for Redis commands. It neither copies nor buffers the stream.
// https://redis.io/docs/latest/develop/reference/protocol-spec/

/** The parts of a Redis command that the proxy needs, in lower case. */
export interface SentCommand {
  readonly name: string;
  /** The first argument of `CLIENT` and `FUNCTION`. Empty for other commands, whose keys would be costly to read. */
  readonly subcommand: string;
  /** Offset just past the command in the chunk that completed it. */
  readonly end: number;
}

/** Parsed words of a Redis command are truncated to this length. All that the proxy needs are shorter. */
const WORD_MAX = 32;
/** Maximum length of an inline command, as in Redis. */
const LINE_MAX = 64 * 1024;
/** Maximum number of words in a command, as in Redis. */
const COUNT_MAX = 2 ** 31 - 1;

const [LF, CR, STAR, DOLLAR, MINUS, ZERO, NINE] = [10, 13, 42, 36, 45, 48, 57];
const [UPPER_A, UPPER_Z, LOWER_CASE_BIT] = [65, 90, 32];

const hasSubcommand = (name: string): boolean => name === "client" || name === "function";

/** Finds Redis command boundaries in a stream, regardless of how it is chunked. */
export class CommandReader {
  #state: "begin" | "line" | "count" | "length" | "word" | "skipped" = "begin";
  /** The RESP array count or string length being parsed. */
  #number = 0;
  #isNegative = false;
  /** Words remaining in the command, and bytes remaining in the current word including CRLF. */
  #words = 0;
  #bytes = 0;
  #name: string | null = null;
  #subcommand: string | null = null;
  #word = "";
  #line = "";
  #isInvalid = false;

  /** The name of the partly received command. Null if there is none or its name is incomplete. */
  get incompleteName(): string | null {
    return this.#state === "begin" ? null : this.#name;
  }

  /** Returns the Redis commands that this chunk completes. Null means invalid input: the rest cannot be parsed. */
  push(bytes: Uint8Array): readonly SentCommand[] | null {
    const found = this.#isInvalid ? null : this.#parse(bytes);
    this.#isInvalid = found === null;
    return found;
  }

  #parse(bytes: Uint8Array): readonly SentCommand[] | null {
    const found: SentCommand[] = [];
    let at = 0;
    while (at < bytes.length) {
      if (this.#state === "skipped" || this.#state === "word") {
        at = this.#consumeWord(bytes, at, found);
        continue;
      }
      const byte = bytes[at] ?? 0;
      at += 1;
      if (this.#state === "begin") {
        this.#state = byte === STAR ? "count" : "line";
        this.#name = null;
        this.#subcommand = null;
        if (byte === STAR) continue;
      }
      if (this.#state === "line") {
        if (byte !== LF) this.#line += String.fromCharCode(byte);
        else this.#endLine(found, at);
        // Reject control characters in inline commands, which detects a TLS handshake at once.
        if (this.#line.length > LINE_MAX || (byte < 32 && byte !== LF && byte !== CR && byte !== 9))
          return null;
      } else if (!this.#digit(byte)) return null;
      else if (byte === LF) this.#endNumber();
    }
    return found;
  }

  #consumeWord(bytes: Uint8Array, from: number, found: SentCommand[]): number {
    const to = Math.min(bytes.length, from + this.#bytes);
    if (this.#state === "word") {
      const textEnd = Math.min(to, from + this.#bytes - 2);
      for (let at = from; at < textEnd && this.#word.length < WORD_MAX; at += 1) {
        const byte = bytes[at] ?? 0;
        this.#word += String.fromCharCode(byte >= UPPER_A && byte <= UPPER_Z ? byte | LOWER_CASE_BIT : byte);
      }
    }
    this.#bytes -= to - from;
    if (this.#bytes > 0) return to;
    if (this.#name === null) this.#name = this.#word;
    else this.#subcommand ??= this.#word;
    this.#word = "";
    this.#words -= 1;
    this.#state = this.#words === 0 ? "begin" : "length";
    if (this.#words === 0) found.push({ name: this.#name, subcommand: this.#subcommand ?? "", end: to });
    return to;
  }

  /** Consumes one byte of a RESP array count or string length. Returns false if it is invalid there. */
  #digit(byte: number): boolean {
    if (byte >= ZERO && byte <= NINE) this.#number = this.#number * 10 + byte - ZERO;
    else if (byte === MINUS && this.#state === "count") this.#isNegative = true;
    else return byte === CR || byte === LF || (byte === DOLLAR && this.#state === "length");
    return this.#number <= (this.#state === "count" ? COUNT_MAX : Number.MAX_SAFE_INTEGER);
  }

  #endNumber(): void {
    const number = this.#isNegative ? 0 : this.#number;
    const isCount = this.#state === "count";
    this.#number = 0;
    this.#isNegative = false;
    if (isCount) {
      this.#words = number;
      // Redis ignores an empty command.
      this.#state = number === 0 ? "begin" : "length";
    } else {
      this.#bytes = number + 2;
      const isNeeded = this.#name === null || (this.#subcommand === null && hasSubcommand(this.#name));
      this.#state = isNeeded ? "word" : "skipped";
    }
  }

  #endLine(found: SentCommand[], end: number): void {
    const [name, argument = ""] = this.#line
      .toLowerCase()
      .split(/[ \t\r]+/)
      .filter((word) => word !== "")
      .map((word) => word.replaceAll(/["']/g, ""));
    this.#line = "";
    this.#state = "begin";
    if (name !== undefined) found.push({ name, subcommand: hasSubcommand(name) ? argument : "", end });
  }
}
