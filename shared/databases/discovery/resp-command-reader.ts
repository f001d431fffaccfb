/** The client sent invalid RESP or exceeded a limit. Its connection must be closed. */
export class RespProtocolError extends Error {
  override readonly name = "RespProtocolError";
}

/** Limits on a Sentinel command's size and argument count. The longest real one subscribes to many channels. */
const COMMAND_BYTES_MAX = 16 * 1024;
const PARTS_MAX = 256;
/** Maximum length of a RESP length prefix such as `*3` or `$12`. */
const COUNT_CHARS_MAX = 16;

const UTF8 = new TextDecoder();

/**
 * Incrementally parses RESP arrays and inline commands, which people and HAProxy send. Input strings hold one byte per
 * character; parsed arguments are decoded as UTF-8.
 */
export class CommandReader {
  #rest = "";

  push(bytes: string): void {
    this.#rest += bytes;
  }

  get isEmpty(): boolean {
    return this.#rest === "";
  }

  /** Returns the next command, or null if it is incomplete. Throws `RespProtocolError`. */
  next(): readonly string[] | null {
    for (;;) {
      const read = this.#rest.startsWith("*") ? parseArray(this.#rest) : parseInline(this.#rest);
      if (read === null) {
        if (this.#rest.length > COMMAND_BYTES_MAX) throw new RespProtocolError("command too large");
        return null;
      }
      this.#rest = this.#rest.slice(read.end);
      if (read.parts.length > 0) return read.parts.map(textOf);
    }
  }
}

interface ParsedCommand {
  readonly parts: readonly string[];
  readonly end: number;
}

function parseInline(text: string): ParsedCommand | null {
  const end = text.indexOf("\n");
  if (end === -1) return null;
  if (end > COMMAND_BYTES_MAX) throw new RespProtocolError("command too large");
  const parts = text
    .slice(0, end)
    .split(/[ \t\r]+/)
    .filter((part) => part !== "")
    .map((part) => part.replace(/^(["'])(.*)\1$/, "$2"));
  return { parts: limited(parts.length) === 0 ? [] : parts, end: end + 1 };
}

function parseArray(text: string): ParsedCommand | null {
  const head = countAt(text, 0);
  if (head === null) return null;
  const parts: string[] = [];
  let at = head.end;
  for (let left = limited(head.count); left > 0; left -= 1) {
    if (at === text.length) return null;
    if (text[at] !== "$") throw new RespProtocolError("expected '$'");
    const length = countAt(text, at);
    if (length === null) return null;
    const end = length.end + length.count;
    if (end > COMMAND_BYTES_MAX) throw new RespProtocolError("command too large");
    if (text.length < end + 2) return null;
    parts.push(text.slice(length.end, end));
    at = end + 2;
  }
  return { parts, end: at };
}

/** Parses the number that follows the RESP type byte at offset `at`. */
function countAt(text: string, at: number): { readonly count: number; readonly end: number } | null {
  const end = text.indexOf("\r\n", at);
  const digits = text.slice(at + 1, end === -1 ? undefined : end);
  if (digits.length > COUNT_CHARS_MAX) throw new RespProtocolError("invalid length");
  if (end === -1) return null;
  if (!/^\d+$/.test(digits)) throw new RespProtocolError("invalid length");
  return { count: Number(digits), end: end + 2 };
}

function limited(parts: number): number {
  if (parts > PARTS_MAX) throw new RespProtocolError("too many arguments in a command");
  return parts;
}

function textOf(bytes: string): string {
  if (!/[\x80-\xff]/.test(bytes)) return bytes;
  return UTF8.decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
}
