import { ADMIN_DATABASE } from "#shared/databases/engines/postgres/server-settings.ts";
import { STATISTICS } from "#shared/databases/engines/postgres/statement-statistics.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { QUERY_CHARS_MAX, SLOWEST_QUERIES_MAX, type SlowestQueries } from "#shared/model/slowest-queries.ts";
import type { OpenSession } from "./open-session.ts";
import type { Session } from "./session.ts";

// Muster has its own copy of the extension, in a database where the application can create nothing.

/** SQLSTATEs for a missing view, and for a library that is not loaded. */
const NO_STATISTICS = ["42P01", "55000"];

const SLOWEST = String.raw`
  SELECT datname AS dbname, left(regexp_replace(left(min(query), 4 * $2), '\s+', ' ', 'g'), $2) AS text,
    sum(calls)::float8 AS calls, sum(total_exec_time) AS total_ms, max(max_exec_time) AS max_ms
  FROM public.${STATISTICS} JOIN pg_database d ON d.oid = dbid
  WHERE toplevel AND query IS NOT NULL AND datname <> current_database()
  GROUP BY datname, queryid ORDER BY total_ms DESC LIMIT $1`;

export async function createStatistics(admin: Session): Promise<void> {
  const missing = await admin.query(
    "SELECT FROM pg_available_extensions WHERE name = $1 AND installed_version IS NULL",
    [STATISTICS],
  );
  if (missing.length > 0) await admin.query(`CREATE EXTENSION ${STATISTICS} SCHEMA public`);
}

export async function slowestQueries(open: OpenSession): Promise<SlowestQueries> {
  try {
    using session = await open(ADMIN_DATABASE);
    return { queries: await session.query(SLOWEST, [SLOWEST_QUERIES_MAX, QUERY_CHARS_MAX]) };
  } catch (error) {
    if (NO_STATISTICS.includes(errorCode(error) ?? "")) return { queries: null };
    throw new AppError("change_refused", { what: "list the slowest queries", reason: errorMessage(error) });
  }
}
