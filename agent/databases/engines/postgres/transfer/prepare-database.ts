import { localeOf, setLocale, TEMPLATE } from "#agent/databases/engines/postgres/databases.ts";
import { moveExtension } from "#agent/databases/engines/postgres/extensions.ts";
import { openWithoutOwner, type OpenSession } from "#agent/databases/engines/postgres/open-session.ts";
import type { Session } from "#agent/databases/engines/postgres/session.ts";
import { ADMIN_DATABASE } from "#shared/databases/engines/postgres/server-settings.ts";
import { ENGINE_CALL_MS, ENGINE_CHANGE_MS_MAX } from "#shared/lib/limits.ts";

const DEFAULT_COLLATION = 100;

/** The few things that the superuser does for an import. None of them runs a dump's text. */
export class DatabasePreparation {
  readonly #open: OpenSession;
  readonly #database: string;
  readonly #owner: string;

  constructor(open: OpenSession, { database, owner }: { readonly database: string; readonly owner: string }) {
    this.#open = open;
    this.#database = database;
    this.#owner = owner;
  }

  async locale(): Promise<string> {
    using admin = await this.#open(ADMIN_DATABASE);
    return await localeOf(admin, this.#database);
  }

  /** Ends the database's sessions, which would keep the former order. The main database takes the template along. */
  async changeLocale(locale: string): Promise<void> {
    using admin = await this.#open(ADMIN_DATABASE);
    for (const name of [this.#database, ...(this.#database === this.#owner ? [TEMPLATE] : [])]) {
      await setLocale(admin, name, locale);
      await admin.query(
        "SELECT pg_terminate_backend(pid, $2) FROM pg_stat_activity WHERE datname = $1",
        [name, ENGINE_CALL_MS],
        ENGINE_CHANGE_MS_MAX,
      );
      using session = await openWithoutOwner(this.#open, admin, name);
      const indexes = await session.query<{ name: string }>(
        `SELECT indexrelid::regclass::text AS name FROM pg_index JOIN pg_class c ON c.oid = indexrelid
         WHERE ${DEFAULT_COLLATION} = ANY (indcollation) AND relpersistence <> 't'`,
      );
      for (const index of indexes)
        await session.query(`REINDEX INDEX ${index.name}`, [], ENGINE_CHANGE_MS_MAX);
    }
  }

  /** Returns the extension's former schema, or null if it has not moved. */
  async moveExtension(name: string, schema: string): Promise<string | null> {
    using session = await this.#session();
    return await moveExtension(session, { name, schema }, this.#owner);
  }

  async createCollation(name: string, icuLocale: string): Promise<void> {
    using session = await this.#session();
    await session.query(
      `CREATE COLLATION IF NOT EXISTS pg_catalog.${session.quoteName(name)} (provider = icu, locale = ${session.quoteText(icuLocale)})`,
    );
  }

  async #session(): Promise<Session> {
    using admin = await this.#open(ADMIN_DATABASE);
    return await openWithoutOwner(this.#open, admin, this.#database);
  }
}
