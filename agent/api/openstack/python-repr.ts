/** Maximum length of a value echoed in an error message. */
const ECHO_CHARS_MAX = 1024;

/** Characters that Python's `repr` escapes: all invisible ones except the space. */
const INVISIBLE = /[\p{C}\p{Zl}\p{Zp}]|(?! )\p{Zs}/gu;
const SHORT_ESCAPES: Readonly<Record<string, string>> = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

/**
 * Formats a JSON value like Python's `repr`: `{'name': None}`. OpenStack errors quote values this way, and some clients
 * compare the messages.
 */
export function repr(value: unknown): string {
  return truncate(fullRepr(value));
}

/** Formats a value like Python's `str`: strings are not quoted. */
export function str(value: unknown): string {
  return typeof value === "string" ? truncate(value) : repr(value);
}

function fullRepr(value: unknown): string {
  if (typeof value === "string") return quoted(value);
  if (typeof value === "number") return String(value);
  if (typeof value === "boolean") return value ? "True" : "False";
  if (Array.isArray(value)) return `[${value.map(fullRepr).join(", ")}]`;
  if (typeof value === "object" && value !== null) {
    const pairs = Object.entries(value).map(([key, one]) => `${quoted(key)}: ${fullRepr(one)}`);
    return `{${pairs.join(", ")}}`;
  }
  return "None";
}

function quoted(text: string): string {
  const quote = text.includes("'") && !text.includes('"') ? '"' : "'";
  const escaped = text
    .replaceAll("\\", "\\\\")
    .replaceAll(quote, `\\${quote}`)
    .replaceAll(INVISIBLE, (character) => SHORT_ESCAPES[character] ?? escapeOf(character));
  return `${quote}${escaped}${quote}`;
}

function escapeOf(character: string): string {
  const code = character.codePointAt(0) ?? 0;
  const hex = (width: number): string => code.toString(16).padStart(width, "0");
  if (code < 0x100) return `\\x${hex(2)}`;
  return code < 0x1_0000 ? `\\u${hex(4)}` : `\\U${hex(8)}`;
}

function truncate(text: string): string {
  return text.length <= ECHO_CHARS_MAX ? text : `${text.slice(0, ECHO_CHARS_MAX)}…`;
}
