/** The client does not speak Redis's protocol, or wants more than anybody needs. Its connection cannot go on. */
export class Unreadable extends Error {
  override readonly name = "Unreadable";
}

/** Longest command, and as many parts in it: subscribing to many channels at once is the longest there is. Bytes. */
const COMMAND_BYTES_MAX = 16 * 1024;
const PARTS_MAX = 256;
/** Longest `*3` or `$12`. */
const COUNT_CHARS_MAX = 16;

const UTF8 = new TextDecoder();

/**
 * Reads commands as they arrive: lists of RESP, or plain lines, as people type them and HAProxy sends them. Texts hold a byte in each
 * character until they are parts of a command.
 */
export class CommandReader {
  #rest = "";

  push(bytes: string): void {
    this.#rest += bytes;
  }

  get isEmpty(): boolean {
    return this.#rest === "";
  }

  /** Null: the next one has not arrived yet. Throws Unreadable. */
  next(): readonly string[] | null {
    for (;;) {
      const read = this.#rest.startsWith("*") ? listIn(this.#rest) : lineIn(this.#rest);
      if (read === null) {
        if (this.#rest.length > COMMAND_BYTES_MAX) throw new Unreadable("too big a command");
        return null;
      }
      this.#rest = this.#rest.slice(read.end);
      if (read.parts.length > 0) return read.parts.map(textOf);
    }
  }
}

interface Read {
  readonly parts: readonly string[];
  readonly end: number;
}

function lineIn(text: string): Read | null {
  const end = text.indexOf("\n");
  if (end === -1) return null;
  if (end > COMMAND_BYTES_MAX) throw new Unreadable("too big a command");
  const parts = text
    .slice(0, end)
    .split(/[ \t\r]+/)
    .filter((part) => part !== "")
    .map((part) => part.replace(/^(["'])(.*)\1$/, "$2"));
  return { parts: limited(parts.length) === 0 ? [] : parts, end: end + 1 };
}

function listIn(text: string): Read | null {
  const head = countAt(text, 0);
  if (head === null) return null;
  const parts: string[] = [];
  let at = head.end;
  for (let left = limited(head.count); left > 0; left -= 1) {
    if (at === text.length) return null;
    if (text[at] !== "$") throw new Unreadable("expected '$'");
    const length = countAt(text, at);
    if (length === null) return null;
    const end = length.end + length.count;
    if (end > COMMAND_BYTES_MAX) throw new Unreadable("too big a command");
    if (text.length < end + 2) return null;
    parts.push(text.slice(length.end, end));
    at = end + 2;
  }
  return { parts, end: at };
}

/** The number behind the sign at that place. */
function countAt(text: string, at: number): { readonly count: number; readonly end: number } | null {
  const end = text.indexOf("\r\n", at);
  const digits = text.slice(at + 1, end === -1 ? undefined : end);
  if (digits.length > COUNT_CHARS_MAX) throw new Unreadable("invalid length");
  if (end === -1) return null;
  if (!/^\d+$/.test(digits)) throw new Unreadable("invalid length");
  return { count: Number(digits), end: end + 2 };
}

function limited(parts: number): number {
  if (parts > PARTS_MAX) throw new Unreadable("too many parts in a command");
  return parts;
}

function textOf(bytes: string): string {
  if (!/[\x80-\xff]/.test(bytes)) return bytes;
  return UTF8.decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
}
