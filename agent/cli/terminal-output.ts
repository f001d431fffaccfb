import { escapeControls, escapeControlsInLines } from "#shared/lib/escape-control-chars.ts";

/**
 * Prints lines to stdout. Newlines are preserved, so callers must escape untrusted single-line values with `escapeControls`.
 */
export function printLine(text: string): void {
  process.stdout.write(`${escapeControlsInLines(text)}\n`);
}

/** Prints a one-line error message to stderr. */
export function printError(text: string): void {
  process.stderr.write(`muster: ${escapeControls(text)}\n`);
}
