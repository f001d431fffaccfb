// What a client of Redis sends, followed byte by byte: nothing is copied or held.
// https://redis.io/docs/latest/develop/reference/protocol-spec/

/** A command as far as it matters who has to answer it: in small letters. */
export interface SentCommand {
  readonly name: string;
  /** Its first argument; empty where there is none. */
  readonly argument: string;
  /** The index after its last byte, in the bytes that completed it. */
  readonly end: number;
}

/** Longest word that is read; those that matter are shorter. */
const WORD_MAX = 32;
/** Longest line of a command that is written as plain text; Redis's own limit. */
const LINE_MAX = 64 * 1024;

const [LF, CR, STAR, DOLLAR, MINUS, ZERO, NINE] = [10, 13, 42, 36, 45, 48, 57];

/** Tells the commands in a stream apart, wherever it is cut into pieces. */
export class CommandReader {
  /** What the next byte belongs to. */
  #part: "begin" | "line" | "count" | "length" | "word" | "rest" = "begin";
  /** Of the number that is being read. */
  #number = 0;
  #isNegative = false;
  /** Words of the command that are still to come, and bytes of the present one, with its end. */
  #words = 0;
  #bytes = 0;
  #read: string[] = [];
  #word = "";
  #line = "";

  /** The name of the command that has begun and not ended; null: none has, or its name is incomplete. */
  get incompleteName(): string | null {
    return this.#part === "begin" ? null : (this.#read[0]?.toLowerCase() ?? null);
  }

  /** The commands that end in these bytes; null: they are none that Redis would understand. Nothing can be said of what follows then. */
  push(bytes: Uint8Array): readonly SentCommand[] | null {
    const found: SentCommand[] = [];
    let at = 0;
    while (at < bytes.length) {
      if (this.#part === "rest" || this.#part === "word") {
        at = this.#pass(bytes, at, found);
        continue;
      }
      const byte = bytes[at] ?? 0;
      at += 1;
      if (this.#part === "begin") {
        this.#part = byte === STAR ? "count" : "line";
        this.#read = [];
        if (byte === STAR) continue;
      }
      if (this.#part === "line") {
        if (byte !== LF) this.#line += String.fromCharCode(byte);
        else this.#endLine(found, at);
        // Letters, digits or blanks: a TLS handshake has others at once.
        if (this.#line.length > LINE_MAX || (byte < 32 && byte !== LF && byte !== CR && byte !== 9))
          return null;
      } else if (!this.#digit(byte)) return null;
      else if (byte === LF) this.#endNumber();
    }
    return found;
  }

  /** Through the bytes of a word. */
  #pass(bytes: Uint8Array, from: number, found: SentCommand[]): number {
    const to = Math.min(bytes.length, from + this.#bytes);
    if (this.#part === "word")
      for (let at = from; at < to && this.#word.length < WORD_MAX; at += 1)
        this.#word += String.fromCharCode(bytes[at] ?? 0);
    this.#bytes -= to - from;
    if (this.#bytes > 0) return to;
    if (this.#part === "word") this.#read.push(this.#word.replace(/\r\n?$/, ""));
    this.#word = "";
    this.#words -= 1;
    this.#part = this.#words === 0 ? "begin" : "length";
    if (this.#words === 0) this.#tell(found, to);
    return to;
  }

  /** False: it has no place in a number. */
  #digit(byte: number): boolean {
    if (byte >= ZERO && byte <= NINE) this.#number = this.#number * 10 + byte - ZERO;
    else if (byte === MINUS) this.#isNegative = true;
    else return byte === CR || byte === LF || (byte === DOLLAR && this.#part === "length");
    return this.#number <= Number.MAX_SAFE_INTEGER;
  }

  #endNumber(): void {
    const number = this.#isNegative ? 0 : this.#number;
    const isCount = this.#part === "count";
    this.#number = 0;
    this.#isNegative = false;
    if (isCount) {
      this.#words = number;
      // Redis passes over an empty command.
      this.#part = number === 0 ? "begin" : "length";
    } else {
      this.#bytes = number + 2;
      this.#part = this.#read.length < 2 ? "word" : "rest";
    }
  }

  #endLine(found: SentCommand[], end: number): void {
    this.#read = this.#line
      .replaceAll(/["']/g, "")
      .split(/\s+/)
      .filter((word) => word !== "");
    this.#line = "";
    this.#part = "begin";
    if (this.#read.length > 0) this.#tell(found, end);
  }

  #tell(found: SentCommand[], end: number): void {
    const [name = "", argument = ""] = this.#read;
    found.push({ name: name.toLowerCase(), argument: argument.toLowerCase(), end });
  }
}
