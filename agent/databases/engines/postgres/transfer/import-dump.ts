import { splitAddress } from "#agent/databases/engines/address.ts";
import type { SqlImport } from "#agent/databases/engines/import-interface.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { LoadSession } from "./load-session.ts";
import { runScript } from "./run-script.ts";
import { scriptOfFile, scriptOfServer } from "./script-sources.ts";

/** The key of the advisory lock that makes an import wait until an earlier attempt has ended. */
const IMPORT_LOCK = 0x6d_75_73_74;

const FACTS = `
  SELECT current_setting('server_version_num')::int / 10000 AS major, quote_ident(datname) AS name,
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
  readonly name: string;
  readonly comment: string | null;
  readonly hasTables: boolean;
}

/** Loads a dump as the application's login, in one transaction. Rejects if the database has tables. */
export async function importDump(request: SqlImport): Promise<void> {
  const { job, source, target, signal, appendLog } = request;
  const { host, port } = splitAddress(target.address);
  const { name: user, password } = target.login;
  // The server is on this host, so TLS serves only to be admitted.
  const ssl = target.requiresTls && { rejectUnauthorized: false };
  using session = await LoadSession.open(
    { host, port: Number(port), user, password, database: user, ssl },
    signal,
  );
  await session.query(`SELECT pg_advisory_lock(${IMPORT_LOCK})`);
  const [facts] = await session.query<Facts>(FACTS);
  if (facts === undefined) throw new Error("the database is missing");
  // The comment commits with the data, so a task that runs again finds its own work.
  const receipt = `imported by muster's job ${job}`;
  if (facts.comment !== receipt) {
    if (facts.hasTables)
      throw new Error(
        "the database has tables, and a dump is only loaded into an empty one; use `muster databases create NEW --from FILE`",
      );
    const script = await ("url" in source
      ? scriptOfServer(source, facts.major, request)
      : scriptOfFile(source.content, request));
    appendLog(
      "Loading the dump. The application's login owns all its objects; other owners and grants are dropped.",
    );
    await session.run("BEGIN READ WRITE");
    await session.run(`COMMENT ON DATABASE ${facts.name} IS $$${receipt}$$`);
    const omitted = await runScript(session, script, facts.major);
    await session.run("COMMIT");
    if (omitted.length > 0) appendLog(`The import has omitted ${omitted.join(", and ")}.`);
  }
  await session.run("RESET ALL");
  await session.run("ANALYZE").catch((error: unknown) => {
    appendLog(`The data is loaded, but has no statistics, so run ANALYZE: ${errorMessage(error)}`);
  });
}
