import { stripVTControlCharacters } from "node:util";

import { escapeControlsInLines } from "#shared/lib/escape-control-chars.ts";

/** A log chunk of at least this length may have more data waiting after it. */
export const FULL_CHUNK_CHARS = 32 * 1024;

/** Strips colour codes and escapes all other terminal control characters. */
export function sanitizeOutput(printed: string): string {
  return stripVTControlCharacters(printed)
    .replaceAll("\r\n", "\n")
    .split("\t")
    .map(escapeControlsInLines)
    .join("\t");
}
