import stringWidth from "fast-string-width";

import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatBytes } from "#shared/lib/human-readable-format.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";

const COLUMN_GAP = 2;

/** Formats an aligned, borderless table with one row per line, suitable for `cut` and `grep`. */
export function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const lines = [head, ...rows].map((row) =>
    row.map(escapeControls).map((text) => ({ text, width: stringWidth(text) })),
  );
  const widths: number[] = [];
  for (const cells of lines)
    for (const [column, { width }] of cells.entries()) widths[column] = Math.max(widths[column] ?? 0, width);
  return lines
    .map((cells) =>
      cells
        .map(({ text, width }, column) => text + " ".repeat((widths[column] ?? 0) - width + COLUMN_GAP))
        .join("")
        .trimEnd(),
    )
    .join("\n");
}

export function keyValueTable(rows: readonly (readonly string[])[]): string {
  return table(["", ""], rows).split("\n").slice(1).join("\n");
}

/** Formats a byte count (`25169526784` → `23.4 GiB`), or a dash if it is unknown. */
export function bytes(value: number | null): string {
  return value === null ? "-" : formatBytes(value);
}

/** Formats epoch milliseconds as `2026-12-20T14:00:00Z`, or a dash if there is no time. */
export function formatTime(ms: number | null): string {
  return ms === null ? "-" : isoSeconds(epochMs(ms));
}
