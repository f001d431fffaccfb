import { STATISTICS } from "#shared/databases/engines/postgres/statement-statistics.ts";
import type { Session } from "./session.ts";

// What the application may do with a listed extension. The extension's objects stay the superuser's.

/**
 * Keeps postgres_fdw to TCP, and away from the server's files. The server's own unix socket admits the superuser
 * without a password, and would apply a client's `options` before postgres_fdw has refused that connection.
 */
const FDW_VALIDATOR = `
  CREATE OR REPLACE FUNCTION pg_catalog.muster_stock_fdw_validator(text[], oid) RETURNS void
    LANGUAGE c STRICT AS '$libdir/postgres_fdw', 'postgres_fdw_validator';
  CREATE OR REPLACE FUNCTION pg_catalog.muster_fdw_validator(options text[], catalog oid) RETURNS void
    LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $body$
  BEGIN
    PERFORM muster_stock_fdw_validator(options, catalog);
    IF EXISTS (SELECT FROM unnest(options) o WHERE o ~ '^(service|passfile|sslkey|sslcert|sslcrl|sslcrldir)=') THEN
      RAISE insufficient_privilege USING MESSAGE = 'permission denied: an option names a file of the server''s host';
    END IF;
    IF catalog = 'pg_foreign_server'::regclass
      AND NOT EXISTS (SELECT FROM unnest(options) o WHERE o ~ '^host=[[:alnum:]_.:-]+(,[[:alnum:]_.:-]+)*$') THEN
      RAISE insufficient_privilege USING MESSAGE = 'permission denied: the option host must be a name or an IP address';
    END IF;
  END $body$;
  ALTER FOREIGN DATA WRAPPER postgres_fdw VALIDATOR pg_catalog.muster_fdw_validator`;

/** Its arguments depend on the version. */
const RESET_FUNCTIONS = `
  SELECT oid::regprocedure::text AS name FROM pg_proc
  WHERE proname = '${STATISTICS}_reset' AND pg_get_userbyid(proowner) = current_user`;

/**
 * Makes the application the extension's owner, which `ALTER EXTENSION … UPDATE` and `COMMENT` require even if they
 * change nothing. PostgreSQL has no statement for that, and still runs an untrusted script only for the superuser.
 */
export async function handOverExtension(session: Session, name: string, owner: string): Promise<void> {
  const role = session.quoteName(owner);
  const resets = name === STATISTICS ? await session.query<{ name: string }>(RESET_FUNCTIONS) : [];
  const statements = [
    // Other wrappers, such as file_fdw, read the host's files.
    ...(name === "postgres_fdw"
      ? [FDW_VALIDATOR, `GRANT USAGE ON FOREIGN DATA WRAPPER postgres_fdw TO ${role}`]
      : []),
    ...resets.map((one) => `GRANT EXECUTE ON FUNCTION ${one.name} TO ${role}`),
    `UPDATE pg_extension SET extowner = ${session.quoteText(role)}::regrole WHERE extname = ${session.quoteText(name)}`,
  ];
  await session.query(statements.join(";"));
}

/** The functions of dblink that take a connection string, and that every role may still run. */
const DBLINK_CONNECTORS = `
  SELECT oid::regprocedure::text AS name FROM pg_proc
  WHERE probin ~ '(^|/)dblink$' AND prosrc IN ('dblink_connect', 'dblink_exec', 'dblink_record')
    AND has_function_privilege('public', oid, 'EXECUTE')`;

/**
 * Keeps every login from connecting through dblink, whether or not that is still listed. It reaches the unix socket as
 * postgres_fdw would, but has no validator for connection strings. Returns whether a privilege was revoked.
 */
export async function revokeDblink(session: Session): Promise<boolean> {
  const names = (await session.query<{ name: string }>(DBLINK_CONNECTORS)).map(({ name }) => name);
  if (names.length > 0) await session.query(`REVOKE EXECUTE ON FUNCTION ${names.join(", ")} FROM PUBLIC`);
  return names.length > 0;
}
