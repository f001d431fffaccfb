import { splitAddress } from "#agent/databases/engines/address.ts";
import type { SqlImport } from "#agent/databases/engines/import-interface.ts";
import { localSessions } from "#agent/databases/engines/postgres/open-session.ts";
import { checkOptions } from "#shared/databases/engines/postgres/options.ts";
import { localeStatedBy } from "#shared/databases/engines/postgres/transfer/script-locales.ts";
import {
  extensionCreatedBy,
  NEW_DATABASE,
} from "#shared/databases/engines/postgres/transfer/script-review.ts";
import { quoteName, quoteText } from "#shared/databases/engines/postgres/transfer/statement-tokens.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { warningLine } from "#shared/lib/log-warnings.ts";
import { postgresOptionsOf } from "#shared/model/postgres-options.ts";
import { LoadSession } from "./load-session.ts";
import { DatabasePreparation } from "./prepare-database.ts";
import { runScript } from "./run-script.ts";
import { openScript, readable, type OpenScript, type Script } from "./script-parts.ts";
import { scriptsOfFile, scriptsOfServer } from "./script-sources.ts";

/** The key of the advisory lock that makes an import wait until an earlier attempt has ended. */
const IMPORT_LOCK = 0x6d_75_73_74;
/** How long a failed import may take to remove its further databases. */
const CLEANUP_MS_MAX = 60_000;

const FACTS = `
  SELECT current_setting('server_version_num')::int / 10000 AS major,
    shobj_description(oid, 'pg_database') AS comment,
    EXISTS (
      SELECT FROM pg_class c
      WHERE relkind IN ('r', 'p') AND relpersistence <> 't'
        AND relnamespace NOT IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e')
    ) AS "hasTables"
  FROM pg_database WHERE datname = current_database()`;

interface Facts {
  readonly major: number;
  readonly comment: string | null;
  readonly hasTables: boolean;
}

/**
 * Loads a dump as the application's login, in one transaction for each database. Rejects if a database has tables.
 * Returns the main database's locale.
 */
export async function importDump(request: SqlImport): Promise<{ readonly locale: string }> {
  const { source, target, appendLog } = request;
  const main = target.login.name;
  const { major, isLoaded } = await inspect(request, main);
  if (!isLoaded) {
    const scripts = await ("url" in source
      ? scriptsOfServer(source, major, request)
      : scriptsOfFile(source.content, request));
    if (scripts.further.has(main))
      throw new Error(`it has a further database named ${main}; give the new database another name`);
    appendLog("Loading the dump.");
    const created: string[] = [];
    try {
      // The main database comes last, because its transaction completes the import.
      for (const [name, script] of scripts.further) {
        if (await createDatabase(request, name)) created.push(name);
        const log = (line: string): void => appendLog(`${line.replace(/\.$/, "")} (database ${name})`);
        await load({ ...request, appendLog: log }, name, await script());
      }
      await load(request, main, scripts.main);
    } catch (error) {
      await dropDatabases(request, created).catch(() => {});
      throw error;
    }
  }
  return { locale: await preparationOf(request, main).locale() };
}

async function load(request: SqlImport, database: string, content: Script): Promise<void> {
  const { target, appendLog } = request;
  const { major, isLoaded } = await inspect(request, database);
  if (isLoaded) return;
  await using script = await openScript(content);
  const preparation = preparationOf(request, database);
  const checked = checkOptions(target.cfg);
  const undo: (() => Promise<unknown>)[] = [];
  try {
    const locale = await preparation.locale();
    const needed = chooseLocale(request, { database, locale }, script);
    if (needed !== locale) {
      undo.push(() => preparation.changeLocale(locale));
      await preparation.changeLocale(needed);
    }
    for (const { name, schema } of script.preamble.flatMap(
      (text) => extensionCreatedBy(readable(text)) ?? [],
    )) {
      const former = schema === null ? null : await preparation.moveExtension(name, schema);
      if (former !== null) undo.push(() => preparation.moveExtension(name, former));
    }
    using session = await connect(request, database);
    if ((await lock(session, request)).isLoaded) return;
    await session.run("BEGIN READ WRITE, ISOLATION LEVEL READ COMMITTED");
    await session.run(
      `COMMENT ON DATABASE ${inScript(quoteName(database))} IS ${quoteText(receiptOf(request))}`,
    );
    const lines = await runScript(session, script, {
      major,
      role: target.login.name,
      database: inScript(database),
      options: "settings" in checked ? Object.keys(checked.settings) : [],
      createCollation: (name, icuLocale) => preparation.createCollation(name, icuLocale),
    });
    // A commit without a response may have happened.
    undo.length = 0;
    await session.run("COMMIT");
    for (const line of lines) appendLog(line);
    await session.run("RESET ALL; ANALYZE").catch((error: unknown) => {
      appendLog(`The data is loaded, but has no statistics, so run ANALYZE: ${errorMessage(error)}`);
    });
  } catch (error) {
    for (const step of undo.toReversed()) await step().catch(() => {});
    throw error;
  }
}

/** Returns the locale that the database must have. The operator's choice for the main one overrules the script. */
function chooseLocale(
  { target, appendLog }: SqlImport,
  { database, locale: present }: { readonly database: string; readonly locale: string },
  { preamble }: OpenScript,
): string {
  const isChosen = database === target.login.name && postgresOptionsOf(target.cfg).locale !== null;
  const source = localeStatedBy(readable(preamble.findLast((text) => NEW_DATABASE.test(text)) ?? ""));
  if (source === null) {
    if (!isChosen)
      appendLog(
        warningLine(
          `the file does not state its database's locale, so text sorts as in ${present}; to keep the source's locale and settings, such as its time zone, dump with -Fc or --create`,
        ),
      );
    return present;
  }
  if (isChosen) {
    if (source.locale !== present)
      appendLog(
        warningLine(`the dump has the locale ${source.stated}, but this database was given ${present}`),
      );
    return present;
  }
  if (source.locale === null)
    throw new Error(
      `it has the locale ${source.stated}, which muster cannot provide; choose the nearest one with \`--locale\`, such as en_US.UTF-8`,
    );
  if (source.locale !== present) appendLog(`The database gets the dump's locale, ${source.locale}.`);
  return source.locale;
}

/** The comment commits with the data, so a task that runs again finds its own work. */
function receiptOf({ job }: SqlImport): string {
  return `imported by muster's job ${job}`;
}

async function inspect(request: SqlImport, database: string): ReturnType<typeof lock> {
  using session = await connect(request, database);
  return await lock(session, request);
}

/** Waits for an earlier attempt. Rejects if the database has tables that this job has not loaded. */
async function lock(session: LoadSession, request: SqlImport): Promise<{ major: number; isLoaded: boolean }> {
  await session.query(`SELECT pg_advisory_lock(${IMPORT_LOCK})`);
  const [facts] = await session.query<Facts>(FACTS);
  if (facts === undefined) throw new Error("the database is missing");
  const isLoaded = facts.comment === receiptOf(request);
  if (facts.hasTables && !isLoaded)
    throw new Error(
      "the database has tables, and a dump is only loaded into an empty one; use `muster databases create NEW --from FILE`",
    );
  return { major: facts.major, isLoaded };
}

/** Returns false if the database exists. */
async function createDatabase(request: SqlImport, name: string): Promise<boolean> {
  using session = await connect(request, request.target.login.name);
  if ((await session.query(`SELECT FROM pg_database WHERE datname = ${quoteText(name)}`)).length > 0)
    return false;
  await session.query(`CREATE DATABASE ${quoteName(name)}`);
  return true;
}

/** Drops nothing if the main database was loaded after all. */
async function dropDatabases(request: SqlImport, names: readonly string[]): Promise<void> {
  if (names.length === 0) return;
  using session = await connect(
    { ...request, signal: AbortSignal.timeout(CLEANUP_MS_MAX) },
    request.target.login.name,
  );
  if ((await lock(session, request)).isLoaded) return;
  for (const name of names) await session.query(`DROP DATABASE ${quoteName(name)} WITH (FORCE)`);
}

function connect({ target, signal }: SqlImport, database: string): Promise<LoadSession> {
  const { host, port } = splitAddress(target.address);
  const { name: user, password } = target.login;
  // The server is on this host, so TLS serves only to be admitted.
  const ssl = target.requiresTls && { rejectUnauthorized: false };
  return LoadSession.open({ host, port: Number(port), user, password, database, ssl }, signal);
}

function preparationOf({ clock, target: { workDir, address, login } }: SqlImport, database: string) {
  const open = localSessions(clock, { workDir, port: Number(splitAddress(address).port) });
  return new DatabasePreparation(open, { database, owner: login.name });
}

/** The inverse of `readable`. */
function inScript(text: string): string {
  return Buffer.from(text).toString("latin1");
}
