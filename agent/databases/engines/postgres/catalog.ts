import { CfgRefused, type DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { clientNamesIn, furtherLoginsIn } from "#shared/databases/engines/postgres/access.ts";
import type { Settings } from "#shared/databases/engines/postgres/options.ts";
import { ADMIN_DATABASE } from "#shared/databases/engines/postgres/server-settings.ts";
import { ENGINE_CHANGE_MS_MAX } from "#shared/lib/limits.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { postgresOptionsOf } from "#shared/model/postgres-options.ts";
import { createExtensions } from "./extensions.ts";
import { applyRoles, READERS } from "./roles.ts";
import type { Session } from "./session.ts";

// The roles, the database and the extensions. They are part of the data, so only a primary changes them.

/** The connections that the application leaves to the other replicas, which cannot rejoin without one. */
const REPLICA_CONNECTIONS = 3;

/** Throws `CfgRefused` for a login that PostgreSQL or its access rules cannot have. */
export function checkLogins(desired: DesiredEngineState): void {
  const { replUser } = desired;
  const clients = clientNamesIn(desired);
  for (const name of [...clients, ...(replUser === null ? [] : [replUser.name])]) {
    const purpose = clients.includes(name) ? "user" : "repl_user";
    if (!/^[\w.-]{1,63}$/.test(name))
      throw new CfgRefused(
        purpose,
        "the name must have up to 63 letters, digits, dots, hyphens or underscores",
      );
    if (purpose === "user" && ENGINES.postgres.reservedNames?.test(name) === true)
      throw new CfgRefused(purpose, `PostgreSQL reserves the name ${name}; choose another one`);
  }
  if (replUser !== null && clients.includes(replUser.name))
    throw new CfgRefused("user", "replication uses this name");
}

/** @param open Opens a session of the superuser in a database. */
export async function applyCatalog(
  open: (database: string, settings?: Settings) => Promise<Session>,
  desired: DesiredEngineState,
): Promise<readonly string[]> {
  using session = await open(ADMIN_DATABASE);
  const changed = [...(await applyRoles(session, desired))];
  if (desired.user === null) return changed;
  const { name: owner } = desired.user;
  if (await applyDatabase(session, owner)) changed.push("database");
  const { extensions } = postgresOptionsOf(desired.cfg);
  const hasReaders = furtherLoginsIn(desired).some(({ role }) => role === "read-only");
  if (extensions.length === 0 && !hasReaders) return changed;
  using own = await open(owner, await settingsWithoutOwner(session, owner));
  if (hasReaders && (await admitReaders(own, owner))) changed.push("privileges");
  return [...changed, ...(await createExtensions(own, extensions))];
}

/** Ends the sessions that the access rules would no longer admit. */
export async function endForbiddenSessions(session: Session, desired: DesiredEngineState): Promise<void> {
  await session.query(
    `SELECT pg_terminate_backend(pid) FROM pg_stat_activity JOIN pg_stat_ssl USING (pid)
     WHERE backend_type = 'client backend' AND client_addr IS NOT NULL AND usename IS DISTINCT FROM $3
       AND (usename = ANY ($1) AND (ssl OR NOT $2)) IS NOT TRUE`,
    [clientNamesIn(desired), desired.replicaSet?.requiresTls === true, desired.replUser?.name ?? ""],
  );
}

/** The database has its owner's name, which is where clients look by default. Returns whether it took a change. */
async function applyDatabase(session: Session, owner: string): Promise<boolean> {
  const [{ existing = null, isOpen = false, limit = -1 } = {}] = await session.query<{
    existing?: string | null;
    isOpen?: boolean;
    limit?: number;
  }>(
    `SELECT datname AS existing, datallowconn AND datconnlimit = n AS "isOpen", n AS limit
     FROM greatest(1, current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int - $2) n
       LEFT JOIN pg_database ON pg_get_userbyid(datdba) = $1
     ORDER BY datname = $1 DESC, oid`,
    [owner, REPLICA_CONNECTIONS],
  );
  if (existing === owner && isOpen) return false;
  const name = session.quoteName(owner);
  const change = (statement: string) => session.query(statement, [], ENGINE_CHANGE_MS_MAX);
  // A session in `template1` would prevent its use.
  if (existing === null) await change(`CREATE DATABASE ${name} OWNER ${name} TEMPLATE template0`);
  else if (existing !== owner)
    await change(`ALTER DATABASE ${session.quoteName(existing)} RENAME TO ${name}`);
  await change(`ALTER DATABASE ${name} ALLOW_CONNECTIONS true CONNECTION LIMIT ${limit}`);
  return true;
}

/** Returns this session's values of the parameters that the owner has set for its database. */
async function settingsWithoutOwner(session: Session, database: string): Promise<Settings> {
  const rows = await session.query<{ name: string; setting: string }>(
    `SELECT name, setting
     FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) entry, pg_settings
     WHERE datname = $1 AND setrole = 0 AND lower(name) = lower(split_part(entry, '=', 1))`,
    [database],
  );
  return Object.fromEntries(rows.map(({ name, setting }) => [name, setting]));
}

/**
 * Lets the `read-only` logins read what the owner has and will have. That happens once, so that the owner can hide a
 * table from them. Returns whether it happened now.
 */
async function admitReaders(session: Session, owner: string): Promise<boolean> {
  const defaults = await session.query(
    "SELECT FROM pg_default_acl, aclexplode(defaclacl) WHERE pg_get_userbyid(defaclrole) = $1 AND pg_get_userbyid(grantee) = $2",
    [owner, READERS],
  );
  if (defaults.length > 0) return false;
  const existing = await session.query<{ privilege: string }>(
    `SELECT 'USAGE ON SCHEMA ' || quote_ident(nspname) AS privilege FROM pg_namespace
     WHERE pg_has_role($1::name, nspowner, 'USAGE')
     UNION ALL SELECT 'SELECT ON ' || oid::regclass FROM pg_class
     WHERE pg_get_userbyid(relowner) = $1 AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relpersistence <> 't'`,
    [owner],
  );
  const readers = session.quoteName(READERS);
  // As the owner, a name that has meanwhile come to mean another object grants no more than the owner could.
  const statements = [
    `SET LOCAL ROLE ${session.quoteName(owner)}`,
    ...["USAGE ON SCHEMAS", "SELECT ON TABLES", "SELECT ON SEQUENCES"].map(
      (privilege) => `ALTER DEFAULT PRIVILEGES GRANT ${privilege} TO ${readers}`,
    ),
    ...existing.map(({ privilege }) => `GRANT ${privilege} TO ${readers}`),
  ];
  await session.query(statements.join(";"), [], ENGINE_CHANGE_MS_MAX);
  return true;
}
