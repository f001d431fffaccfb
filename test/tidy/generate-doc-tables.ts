import { writeFileSync } from "node:fs";
import { join } from "node:path";

import { read, ROOT } from "#test/tidy/repository-files.ts";
import { DOCUMENTED_LIMITS } from "#test/support/manual/documented-limits.ts";
import {
  measuredRows,
  networkRows,
  postgresRows,
  proxyRows,
  waitRows,
  writeRows,
} from "#test/tidy/benchmark-table.ts";

// `node test/tidy/generate-doc-tables.ts` regenerates the documentation tables derived from code and benchmark results.

type Rows = readonly (readonly string[])[];

/** The generated tables, each identified by its page and a header that occurs there exactly once. */
export const TABLES: readonly (readonly [page: string, head: string, rowsOf: () => Rows])[] = [
  [
    "docs/reference/LIMITS.md",
    "| Resource | Maximum |\n|---|---|\n",
    () =>
      DOCUMENTED_LIMITS.map(([what, most, unit = ""]) => [
        what,
        `${most.toLocaleString("en")} ${unit}`.trim(),
      ]),
  ],
  [
    "docs/reference/MEASURED.md",
    "| Operation | Duration | In the same run | Benchmark |\n|---|---|---|---|\n",
    waitRows,
  ],
  [
    "docs/reference/MEASURED.md",
    "| Measurement | Muster | Patroni | Benchmark |\n|---|---|---|---|\n",
    postgresRows,
  ],
  [
    "docs/reference/MEASURED.md",
    "| Measurement | Result | Comparison | Benchmark |\n|---|---|---|---|\n",
    measuredRows,
  ],
  [
    "docs/reference/MEASURED.md",
    "| Traffic | Result | Comparison | Benchmark |\n|---|---|---|---|\n",
    proxyRows,
  ],
  [
    "docs/reference/MEASURED.md",
    "| Network | Result | Comparison | Benchmark |\n|---|---|---|---|\n",
    networkRows,
  ],
  [
    "docs/reference/MEASURED.md",
    "| Three voters | One client, ms | 64 clients, writes/s | Leader CPU, cold, µs | Warm, µs |\n|---|---|---|---|---|\n",
    writeRows,
  ],
];

/** Returns the page's text with the table's rows replaced. */
export function withTable(page: string, head: string, rows: Rows): string {
  const [before, after, ...more] = read(page).split(head);
  if (before === undefined || after === undefined || more.length > 0)
    throw new Error(`${page} must have once: ${head}`);
  const lines = rows.map((cells) => `| ${cells.join(" | ")} |\n`);
  return before + head + lines.join("") + after.replace(/^(\|.*\n)*/, "");
}

if (import.meta.main)
  for (const [page, head, rowsOf] of TABLES) writeFileSync(join(ROOT, page), withTable(page, head, rowsOf()));
