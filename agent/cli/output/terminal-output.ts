import { escapeControls, escapeControlsInLines } from "#shared/lib/escape-control-chars.ts";

/** Prints to stdout, keeping newlines: escape untrusted single-line values with `escapeControls` first. */
export function printLine(text: string): void {
  process.stdout.write(`${escapeControlsInLines(text)}\n`);
}

export function printError(text: string): void {
  process.stderr.write(`muster: ${escapeControls(text)}\n`);
}
