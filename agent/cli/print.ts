import Table from "cli-table3";

import { visible } from "#shared/lib/visible.ts";
import { inBytes } from "#shared/lib/wording.ts";

/** A plain table: one row per line, columns aligned, no lines drawn, so that it can also be cut and grepped. */
export function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const none = { top: "", "top-mid": "", "top-left": "", "top-right": "", bottom: "", "bottom-mid": "" };
  const drawn = new Table({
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
  for (const row of rows) drawn.push(row.map(visible));
  return drawn
    .toString()
    .split("\n")
    .map((line) => line.trimEnd())
    .join("\n");
}

/** A word and what is said of it, line by line. */
export function pairs(rows: readonly (readonly [string, string])[]): string {
  return table(["", ""], rows).split("\n").slice(1).join("\n");
}

/** `25169526784` → `23.4 GiB`; a dash when it is not known. */
export function bytes(value: number | null): string {
  return value === null ? "-" : inBytes(value);
}
