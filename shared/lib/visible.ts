/**
 * Characters that a terminal interprets: C0 and C1 controls, and bidirectional controls (Unicode, "Bidirectional
 * Algorithm", 2). Names, notes and errors from other hosts may contain them.
 */
// oxlint-disable-next-line no-control-regex -- they are what is looked for
const OBEYED = /[\u0000-\u001f\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;
/** Matches terminal control characters in JSON, raw or escaped. Newlines and tabs are left unchanged. */
const OBEYED_IN_JSON =
  /\\(?:u(00[01][0-9a-f])|.)|[\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;
const SHORT: Readonly<Record<string, string>> = { "\\r": "\r", "\\b": "\b", "\\f": "\f" };

/** Replaces control characters, including newlines, with visible Unicode escapes. */
export function visible(text: string): string {
  return text.replaceAll(OBEYED, spelled);
}

/** Escapes control characters but preserves newlines. */
export function visibleLines(text: string): string {
  return text.split("\n").map(visible).join("\n");
}

/** Rewrites JSON so that its strings, once parsed, have their control characters escaped. */
export function visibleInJson(json: string): string {
  return json.replaceAll(OBEYED_IN_JSON, (found, code: string | undefined) => {
    if (code !== undefined) return `\\\\u${code}`;
    if (!found.startsWith("\\")) return `\\${spelled(found)}`;
    const control = SHORT[found];
    return control === undefined ? found : `\\${spelled(control)}`;
  });
}

function spelled(character: string): string {
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
}
