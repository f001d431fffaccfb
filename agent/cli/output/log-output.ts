import { stripVTControlCharacters } from "node:util";

import { escapeControlsInLines } from "#shared/lib/escape-control-chars.ts";

/** Strips colour codes and escapes all other terminal control characters. */
export function sanitizeOutput(printed: string): string {
  return stripVTControlCharacters(printed)
    .replaceAll("\r\n", "\n")
    .split("\t")
    .map(escapeControlsInLines)
    .join("\t");
}
