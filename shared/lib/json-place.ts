import { lostNumber } from "./lost-numbers.ts";

/** Matches one JSON token after whitespace (RFC 8259): punctuation, a string or another value. */
const TOKEN =
  // oxlint-disable-next-line no-control-regex -- RFC 8259, section 7: they must be escaped
  /[ \t\r\n]*(?:([{}[\],:])|("(?:[^"\\\u0000-\u001f]|\\(?:["\\/bfnrt]|u[0-9a-fA-F]{4}))*")|(?:-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null)(?![\w.+-]))/y;

type Wanted = "value" | "value or ]" | "key" | "key or }" | ":" | "next" | "end";

interface Open {
  readonly mark: "{" | "[";
  readonly keys: Set<string>;
}

/** A JSON error at a location such as `line 3, column 7`. `duplicateKey` is null for syntax errors. */
export interface JsonFault {
  readonly place: string;
  readonly twice: string | null;
}

/**
 * Finds the first syntax error or duplicate key; null if there is none. `JSON.parse` errors often lack a position and
 * quote the input, which may contain a password.
 */
export function faultIn(text: string): JsonFault | null {
  const open: Open[] = [];
  let wanted: Wanted = "value";
  let at = 0;
  for (;;) {
    TOKEN.lastIndex = at;
    const [whole, mark, string] = TOKEN.exec(text) ?? [];
    if (whole === undefined) break;
    const isKey = string !== undefined && (wanted === "key" || wanted === "key or }");
    const next = after(wanted, mark ?? (string === undefined ? "value" : "text"), open);
    if (next === null) break;
    if (isKey) {
      const keys = open.at(-1)?.keys;
      const key = String(JSON.parse(string));
      if (keys?.has(key) === true) return { place: placeOf(text, at), twice: key };
      keys?.add(key);
    }
    wanted = next;
    at += whole.length;
  }
  return wanted === "end" && text.slice(at).trim() === "" ? null : { place: placeOf(text, at), twice: null };
}

/** Formats the line and column of the first non-whitespace character at or after `at`. */
function placeOf(text: string, at: number): string {
  let place = at;
  while (place < text.length && " \t\r\n".includes(text.charAt(place))) place += 1;
  const before = text.slice(0, place).split("\n");
  return `line ${before.length}, column ${(before.at(-1)?.length ?? 0) + 1}`;
}

/** Returns the parser state after a token; null if the token is not allowed here. */
function after(wanted: Wanted, token: string, open: Open[]): Wanted | null {
  const closed = (): Wanted => (open.length === 0 ? "end" : "next");
  const isValue = wanted === "value" || wanted === "value or ]";
  if (isValue && (token === "{" || token === "[")) {
    open.push({ mark: token, keys: new Set() });
    return token === "{" ? "key or }" : "value or ]";
  }
  if (isValue && (token === "value" || token === "text")) return closed();
  if ((wanted === "key" || wanted === "key or }") && token === "text") return ":";
  if (wanted === ":" && token === ":") return "value";
  const opener = open.at(-1)?.mark;
  if (wanted === "next" && token === ",") return opener === "{" ? "key" : "value";
  const ends =
    (token === "}" && opener === "{" && (wanted === "next" || wanted === "key or }")) ||
    (token === "]" && opener === "[" && (wanted === "next" || wanted === "value or ]"));
  if (!ends) return null;
  open.pop();
  return closed();
}

/** Parses JSON that may have comments and trailing commas, or returns an error to print after the file name. */
export function savedJson(text: string): { readonly value: unknown } | { readonly fault: string } {
  const json = withoutComments(text);
  const fault = faultIn(json);
  if (fault !== null) {
    const { place, twice } = fault;
    return { fault: `${twice === null ? "is not JSON" : `\`${twice}\` is given twice`}: ${place}` };
  }
  const lost = lostNumber(json)?.slice(0, 40);
  return lost === undefined
    ? { value: JSON.parse(json) as unknown }
    : { fault: `holds the number ${lost}, which cannot be kept as it is; write it as a text, or shorter` };
}

const COMMENT = /"(?:[^"\\\n]|\\.)*"|\/\/[^\n]*|#[^\n]*|\/\*[^]*?\*\//g;

const LAST_COMMA = /"(?:[^"\\\n]|\\.)*"|,(?=\s*[}\]])/g;

/** Replaces comments (`//`, `#`, `/*`) and trailing commas with spaces, preserving positions. */
function withoutComments(text: string): string {
  const blank = (found: string): string =>
    found.startsWith('"') ? found : found.replaceAll(/[^\r\n]/g, " ");
  return text.replaceAll(COMMENT, blank).replaceAll(LAST_COMMA, blank);
}
