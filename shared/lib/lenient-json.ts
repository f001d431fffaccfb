import { findLossyNumber } from "./json-precision.ts";

/** Matches one JSON token after whitespace (RFC 8259): punctuation, a string or another value. */
const TOKEN =
  // oxlint-disable-next-line no-control-regex -- RFC 8259, section 7: they must be escaped
  /[ \t\r\n]*(?:([{}[\],:])|("(?:[^"\\\u0000-\u001f]|\\(?:["\\/bfnrt]|u[0-9a-fA-F]{4}))*")|(?:-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null)(?![\w.+-]))/y;

type Expected = "value" | "value or ]" | "key" | "key or }" | ":" | "next" | "end";

interface OpenContainer {
  readonly mark: "{" | "[";
  readonly keys: Set<string>;
}

/** A JSON error at a location such as `line 3, column 7`. `duplicateKey` is null for syntax errors. */
export interface JsonSyntaxError {
  readonly location: string;
  readonly duplicateKey: string | null;
}

/**
 * Finds the first syntax error or duplicate key; null if there is none. `JSON.parse` errors often lack a position and
 * quote the input, which may contain a password.
 */
export function findJsonError(text: string): JsonSyntaxError | null {
  const open: OpenContainer[] = [];
  let expected: Expected = "value";
  let at = 0;
  for (;;) {
    TOKEN.lastIndex = at;
    const [whole, mark, string] = TOKEN.exec(text) ?? [];
    if (whole === undefined) break;
    const isKey = string !== undefined && (expected === "key" || expected === "key or }");
    const next = nextExpected(expected, mark ?? (string === undefined ? "value" : "text"), open);
    if (next === null) break;
    if (isKey) {
      const keys = open.at(-1)?.keys;
      const key = String(JSON.parse(string));
      if (keys?.has(key) === true) return { location: formatLocation(text, at), duplicateKey: key };
      keys?.add(key);
    }
    expected = next;
    at += whole.length;
  }
  return expected === "end" && text.slice(at).trim() === ""
    ? null
    : { location: formatLocation(text, at), duplicateKey: null };
}

/** Formats the line and column of the first non-whitespace character at or after `at`. */
function formatLocation(text: string, at: number): string {
  let offset = at;
  while (offset < text.length && " \t\r\n".includes(text.charAt(offset))) offset += 1;
  const before = text.slice(0, offset).split("\n");
  return `line ${before.length}, column ${(before.at(-1)?.length ?? 0) + 1}`;
}

/** Returns the parser state after a token; null if the token is not allowed here. */
function nextExpected(expected: Expected, token: string, open: OpenContainer[]): Expected | null {
  const closed = (): Expected => (open.length === 0 ? "end" : "next");
  const isValue = expected === "value" || expected === "value or ]";
  if (isValue && (token === "{" || token === "[")) {
    open.push({ mark: token, keys: new Set() });
    return token === "{" ? "key or }" : "value or ]";
  }
  if (isValue && (token === "value" || token === "text")) return closed();
  if ((expected === "key" || expected === "key or }") && token === "text") return ":";
  if (expected === ":" && token === ":") return "value";
  const opener = open.at(-1)?.mark;
  if (expected === "next" && token === ",") return opener === "{" ? "key" : "value";
  const ends =
    (token === "}" && opener === "{" && (expected === "next" || expected === "key or }")) ||
    (token === "]" && opener === "[" && (expected === "next" || expected === "value or ]"));
  if (!ends) return null;
  open.pop();
  return closed();
}

/** Parses JSON that may have comments and trailing commas, or returns an error to print after the file name. */
export function parseLenientJson(text: string): { readonly value: unknown } | { readonly fault: string } {
  const json = withoutComments(text);
  const fault = findJsonError(json);
  if (fault !== null) {
    const { location, duplicateKey } = fault;
    return {
      fault: `${duplicateKey === null ? "is not JSON" : `\`${duplicateKey}\` is given twice`}: ${location}`,
    };
  }
  const lost = findLossyNumber(json)?.slice(0, 40);
  return lost === undefined
    ? { value: JSON.parse(json) as unknown }
    : { fault: `holds the number ${lost}, which cannot be kept as it is; write it as a text, or shorter` };
}

const COMMENT = /"(?:[^"\\\n]|\\.)*"|\/\/[^\n]*|#[^\n]*|\/\*[^]*?\*\//g;

const TRAILING_COMMA = /"(?:[^"\\\n]|\\.)*"|,(?=\s*[}\]])/g;

/** Replaces comments (`//`, `#`, `/*`) and trailing commas with spaces, preserving positions. */
function withoutComments(text: string): string {
  const blank = (found: string): string =>
    found.startsWith('"') ? found : found.replaceAll(/[^\r\n]/g, " ");
  return text.replaceAll(COMMENT, blank).replaceAll(TRAILING_COMMA, blank);
}
