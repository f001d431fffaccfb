import { ADMIN_DATABASE } from "#shared/databases/engines/postgres/server-settings.ts";
import { ENGINE_CHANGE_MS_MAX } from "#shared/lib/limits.ts";
import { canonicalLocale, DEFAULT_LOCALE, icuLocaleOf, localeOfIcu } from "#shared/model/locales.ts";
import type { Session } from "./session.ts";

// The databases within one server. The main one has its owner's name, which is where clients look by default. The
// owner creates the further ones.

/** What `CREATE DATABASE` copies. It has the main database's locale and extensions. */
export const TEMPLATE = "template1";
/** A `DROP DATABASE` that did not finish leaves its database with this connection limit. */
export const IS_VALID = "datconnlimit <> -2";

/** Returns the names of the main database, the further ones and the template. */
export async function listDatabases(session: Session, which: "all" | "open"): Promise<readonly string[]> {
  const rows = await session.query<{ name: string }>(
    `SELECT datname AS name FROM pg_database WHERE datname NOT IN ($1, 'template0') AND ${IS_VALID} AND (datallowconn OR $2) ORDER BY 1`,
    [ADMIN_DATABASE, which === "all"],
  );
  return rows.map(({ name }) => name);
}

/**
 * Returns the statements that give the main database to its owner, for the transaction that creates or renames that
 * role. The database is created before the role, and never afterwards: an empty one would hide that it was dropped.
 *
 * @param before The owner's present name, if the role exists.
 */
export async function prepareOwnerChange(
  session: Session,
  { before, after }: { readonly before: string | undefined; readonly after: string },
  locale: string | null,
): Promise<readonly string[]> {
  if (before === after) return [];
  const rows = await session.query<{ id: string; name: string }>(
    "SELECT oid::text AS id, datname AS name FROM pg_database WHERE datname IN ($1, $2)",
    [before ?? after, after],
  );
  const [former, namesake] = [before, after].map((one) => rows.find(({ name }) => name === one));
  const name = session.quoteName(after);
  if (before === undefined) {
    // A session in `template1` would prevent its use.
    if (namesake === undefined)
      await session.query(`CREATE DATABASE ${name} TEMPLATE template0`, [], ENGINE_CHANGE_MS_MAX);
    if (locale !== null) for (const one of [after, TEMPLATE]) await setLocale(session, one, locale);
    return [`ALTER DATABASE ${name} OWNER TO ${name}`];
  }
  const rename = (from: string, to: string) => [
    `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = ${session.quoteText(from)}`,
    `ALTER DATABASE ${session.quoteName(from)} RENAME TO ${session.quoteName(to)}`,
  ];
  return [
    ...(namesake === undefined ? [] : rename(after, `${after.slice(0, 50)}_${namesake.id}`)),
    ...(former === undefined ? [] : rename(before, after)),
  ];
}

export async function localeOf(session: Session, database: string): Promise<string> {
  const [{ libc = DEFAULT_LOCALE, icu = null } = {}] = await session.query<{
    libc?: string;
    icu?: string | null;
  }>(
    `SELECT datcollate AS libc, CASE WHEN datlocprovider = 'i' THEN ${await icuColumnOf(session)} END AS icu
     FROM pg_database WHERE datname = $1`,
    [database],
  );
  return icu === null ? canonicalLocale(libc) : localeOfIcu(icu);
}

/**
 * Changes a locale in the catalog, as pg_upgrade does for its new templates, so that the database keeps its extensions
 * and privileges. It applies to new sessions, and invalidates the indexes on text.
 */
export async function setLocale(session: Session, database: string, locale: string): Promise<void> {
  const icu = icuLocaleOf(locale);
  // A server without ICU would accept the change, and then refuse every session in the database.
  if (
    icu !== null &&
    (await session.query("SELECT FROM pg_collation WHERE collname = 'und-x-icu'")).length === 0
  )
    throw new Error(
      `the locale ${locale} needs ICU, which this host's PostgreSQL was built without; install a build that has it, or choose \`--locale C.UTF-8\``,
    );
  const libc = session.quoteText(locale === "C" ? locale : DEFAULT_LOCALE);
  const provider = icu === null ? "'c', NULL" : `'i', ${session.quoteText(icu)}`;
  const where = `WHERE datname = ${session.quoteText(database)}`;
  await session.query(
    `UPDATE pg_database SET (datlocprovider, ${await icuColumnOf(session)}, datcollate, datctype)
       = (${provider}, ${libc}, ${libc}) ${where};
     UPDATE pg_database SET datcollversion = pg_database_collation_actual_version(oid) ${where}`,
  );
}

async function icuColumnOf(session: Session): Promise<string> {
  return (await session.query("SELECT WHERE current_setting('server_version_num')::int >= 170000")).length > 0
    ? "datlocale"
    : "daticulocale";
}
