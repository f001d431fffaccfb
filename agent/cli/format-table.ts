import Table from "cli-table3";

import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatBytes } from "#shared/lib/human-readable-format.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";

/** Formats an aligned, borderless table with one row per line, suitable for `cut` and `grep`. */
export function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const none = { top: "", "top-mid": "", "top-left": "", "top-right": "", bottom: "", "bottom-mid": "" };
  const output = new Table({
    head: [...head],
    style: { head: [], border: [], "padding-left": 0, "padding-right": 2 },
    chars: {
      ...none,
      "bottom-left": "",
      "bottom-right": "",
      left: "",
      "left-mid": "",
      mid: "",
      "mid-mid": "",
      right: "",
      "right-mid": "",
      middle: "",
    },
  });
  for (const row of rows) output.push(row.map(escapeControls));
  return output
    .toString()
    .split("\n")
    .map((line) => line.trimEnd())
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
