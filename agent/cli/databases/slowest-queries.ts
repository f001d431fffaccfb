import { callApi, CliError, type Target } from "#agent/cli/client/api-client.ts";
import { table } from "#agent/cli/output/format-table.ts";
import type { SlowestQueries } from "#shared/contract/database-sessions.ts";
import { traitsOf, type DatabaseAccess } from "#shared/contract/databases.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { formatDatabase } from "./format-database.ts";

const SHOWN_CHARS_MAX = 100;

type Shown = DatabaseAccess & { readonly slowest_queries?: SlowestQueries["queries"] };

/** Adds the slowest queries, unless the caller is no administrator or the primary does not respond. */
export async function withSlowestQueries(target: Target, access: DatabaseAccess): Promise<Shown> {
  if (traitsOf(access.engine)?.hasStorageFields !== true || access.password === null) return access;
  try {
    const { queries } = await callApi(target, "GET /databases/sets/:set/queries", { set: access.replicaset });
    return { ...access, slowest_queries: queries };
  } catch (error) {
    if (error instanceof CliError) return access;
    throw error;
  }
}

export function formatWithQueries(access: Shown, nowMs: number): string {
  const { slowest_queries: queries = [], name, dbname } = access;
  const text = formatDatabase(access, nowMs);
  if (queries === null)
    return `${text}\n\n${escapeControls(`to list the slowest queries, the primary must load pg_stat_statements; run \`muster databases upgrade ${name} --restart\``)}`;
  if (queries.length === 0) return text;
  const rows = queries.map((query) => {
    const characters = Array.from(query.dbname === dbname ? query.text : `[${query.dbname}] ${query.text}`);
    return [
      duration(query.total_ms),
      String(query.calls),
      duration(query.total_ms / Math.max(1, query.calls)),
      duration(query.max_ms),
      characters.slice(0, SHOWN_CHARS_MAX).join("") + (characters.length > SHOWN_CHARS_MAX ? "…" : ""),
    ];
  });
  return `${text}\n\n${table(["TOTAL", "CALLS", "MEAN", "MAX", "SLOWEST QUERIES"], rows)}`;
}

function duration(ms: number): string {
  return ms < 1000 ? `${ms.toFixed(1)} ms` : `${(ms / 1000).toFixed(1)} s`;
}
