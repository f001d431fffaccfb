/**
 * Characters that a terminal interprets: C0 and C1 controls, and bidirectional controls (Unicode, "Bidirectional
 * Algorithm", 2). Names, notes and errors from other hosts may contain them.
 */
// oxlint-disable-next-line no-control-regex -- they are what is looked for
const CONTROL_CHARS = /[\u0000-\u001f\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;
/** Matches terminal control characters in JSON, raw or escaped. Newlines and tabs are left unchanged. */
const CONTROL_CHARS_IN_JSON =
  /\\(?:u(00[01][0-9a-f])|.)|[\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/g;
const SHORT_ESCAPES: Readonly<Record<string, string>> = { "\\r": "\r", "\\b": "\b", "\\f": "\f" };

/** Replaces control characters, including newlines, with visible Unicode escapes. */
export function escapeControls(text: string): string {
  return text.replaceAll(CONTROL_CHARS, unicodeEscape);
}

export function escapeControlsInLines(text: string): string {
  return text.split("\n").map(escapeControls).join("\n");
}

/** Rewrites JSON so that its strings, once parsed, have their control characters escaped. */
export function escapeControlsInJson(json: string): string {
  return json.replaceAll(CONTROL_CHARS_IN_JSON, (found, code: string | undefined) => {
    if (code !== undefined) return `\\\\u${code}`;
    if (!found.startsWith("\\")) return `\\${unicodeEscape(found)}`;
    const control = SHORT_ESCAPES[found];
    return control === undefined ? found : `\\${unicodeEscape(control)}`;
  });
}

function unicodeEscape(character: string): string {
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
}
