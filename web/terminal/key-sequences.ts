interface KeyPress {
  readonly key: string;
  readonly ctrlKey: boolean;
  readonly shiftKey: boolean;
  readonly altKey: boolean;
  readonly metaKey: boolean;
}

const KEY_SEQUENCES = new Map([
  ["Enter", "\r"],
  ["Backspace", "\u007F"],
  ["Tab", "\t"],
  ["Escape", "\u001B"],
  ["ArrowUp", "\u001B[A"],
  ["ArrowDown", "\u001B[B"],
  ["ArrowRight", "\u001B[C"],
  ["ArrowLeft", "\u001B[D"],
  ["Home", "\u001B[H"],
  ["End", "\u001B[F"],
  ["Delete", "\u001B[3~"],
  ["PageUp", "\u001B[5~"],
  ["PageDown", "\u001B[6~"],
]);

/**
 * Returns the terminal sequence for a special key, or null to leave the key to the browser: text input, paste, and
 * Shift+Tab, which leaves the console.
 */
export function keySequenceFor({ key, ctrlKey, shiftKey, altKey, metaKey }: KeyPress): string | null {
  // On Windows, AltGr is Ctrl with Alt.
  if (metaKey || altKey || (shiftKey && key === "Tab")) return null;
  if (!ctrlKey) return KEY_SEQUENCES.get(key) ?? null;
  if (shiftKey || !/^[a-uw-z[\\\]]$/i.test(key)) return null;
  return String.fromCharCode(key.toUpperCase().charCodeAt(0) - 64);
}
