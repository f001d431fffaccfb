import { visible, visibleLines } from "#shared/lib/visible.ts";

/**
 * Prints lines to stdout. Newlines are preserved, so callers must escape untrusted single-line values with `visible`.
 */
export function say(text: string): void {
  process.stdout.write(`${visibleLines(text)}\n`);
}

/** Prints a one-line error message to stderr. */
export function complain(text: string): void {
  process.stderr.write(`muster: ${visible(text)}\n`);
}
