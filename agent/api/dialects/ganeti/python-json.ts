/**
 * Serializes JSON byte for byte like Ganeti: ASCII only, with a trailing newline and spaces after commas and colons,
 * since scripts search for `"status": "success"`.
 */
export function toPythonJson(value: unknown): Buffer {
  return Buffer.from(`${toPythonJsonFragment(value)}\n`, "latin1");
}

export function toPythonJsonFragment(value: unknown): string {
  // Newlines inside JSON strings are escaped, so only formatting newlines match.
  return JSON.stringify(value ?? null, null, 1)
    .replaceAll(/,\n */g, ", ")
    .replaceAll(/\n */g, "")
    .replaceAll(/[\u007f-\uffff]/g, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

export function toSeconds(atMs: number): number {
  return atMs / 1000;
}

const ENTITIES: Readonly<Record<string, string>> = {
  "&": "&amp;",
  "<": "&lt;",
  ">": "&gt;",
  '"': "&quot;",
  "'": "&#x27;",
};

/** Escapes HTML in error messages, which browsers may display. */
export function escapeHtml(text: string): string {
  return text.replaceAll(/[&<>"']/g, (char) => ENTITIES[char] ?? char);
}
