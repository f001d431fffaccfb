import {
  CfgRefused,
  rethrowIfUnreachable,
  type DesiredEngineState,
} from "#agent/databases/engines/engine-interface.ts";
import {
  clientNamesIn,
  CONNECTION_SETTINGS,
  connectionLimitOf,
  furtherLoginsIn,
} from "#shared/databases/engines/postgres/access.ts";
import type { Settings } from "#shared/databases/engines/postgres/options.ts";
import { ADMIN_DATABASE } from "#shared/databases/engines/postgres/server-settings.ts";
import { ENGINE_CHANGE_MS_MAX } from "#shared/lib/limits.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { postgresOptionsOf } from "#shared/model/postgres-options.ts";
import { createRoleFunctions, ROLE_ADMINISTRATOR } from "./application-roles.ts";
import { IS_VALID, listDatabases, prepareOwnerChange } from "./databases.ts";
import { revokeDblink } from "./extension-privileges.ts";
import { createExtensions } from "./extensions.ts";
import { openWithoutOwner, type OpenSession } from "./open-session.ts";
import { applyRoles, READERS } from "./roles.ts";
import type { Session } from "./session.ts";
import { createStatistics } from "./slowest-queries.ts";

// The roles, the databases and the extensions. They are part of the data, so only a primary changes them.

/** What muster puts into each of the application's databases. */
interface Contents {
  readonly owner: string;
  readonly extensions: readonly string[];
  readonly hasReaders: boolean;
}

/** An SQL expression for whether the owner's role has no database of its name. */
export const LACKS_DATABASE = `EXISTS (
  SELECT FROM pg_auth_members WHERE roleid = to_regrole('"${ROLE_ADMINISTRATOR}"')
    AND NOT EXISTS (SELECT FROM pg_database WHERE datname = pg_get_userbyid(member) AND ${IS_VALID}))`;

/** Throws `CfgRefused` for a login that PostgreSQL or its access rules cannot have. */
export function checkLogins(desired: DesiredEngineState): void {
  const { replUser } = desired;
  const clients = [desired.user ?? [], furtherLoginsIn(desired)].flat().map(({ name }) => name);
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

/** Returns what has changed. */
export async function applyCatalog(
  open: OpenSession,
  desired: DesiredEngineState,
): Promise<readonly string[]> {
  using session = await open(ADMIN_DATABASE);
  const owner = desired.user?.name ?? "";
  const { extensions, locale } = postgresOptionsOf(desired.cfg);
  const [{ settings = {} } = {}] = await session.query<{ settings?: Settings }>(
    "SELECT json_object_agg(name, current_setting(name)) AS settings FROM unnest($1::text[]) name",
    [CONNECTION_SETTINGS],
  );
  const connectionLimit = connectionLimitOf(settings);
  const changed = await applyRoles(session, desired, {
    connectionLimit,
    withOwner: (before) => prepareOwnerChange(session, { before, after: owner }, locale),
  });
  if (desired.user === null) return changed;
  const hasReaders = furtherLoginsIn(desired).some(({ role }) => role === "read-only");
  return [
    ...changed,
    ...(await applyDatabases(open, session, { owner, extensions, hasReaders, connectionLimit })),
  ];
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

/** A promotion waits for this, so the other databases are visited only when the contents have changed. */
async function applyDatabases(
  open: OpenSession,
  session: Session,
  { connectionLimit, ...contents }: Contents & { readonly connectionLimit: number },
): Promise<readonly string[]> {
  const { owner, extensions, hasReaders } = contents;
  // Each login has the limit too, which leaves the further connection to `CONSOLE_USER`.
  const limit = connectionLimit + 1;
  const [{ id = null, isOpen = null, applied = null } = {}] = await session.query<{
    id?: string | null;
    isOpen?: boolean | null;
    applied?: string | null;
  }>(
    `SELECT d.oid::text AS id, datallowconn AND datconnlimit = $2 AS "isOpen", shobj_description(r.oid, 'pg_authid') AS applied
     FROM pg_roles r LEFT JOIN pg_database d ON datname = $1 AND ${IS_VALID} WHERE rolname = $3`,
    [owner, limit, ROLE_ADMINISTRATOR],
  );
  const changed = isOpen === false ? ["connection limit"] : [];
  if (isOpen === false)
    await session.query(
      `ALTER DATABASE ${session.quoteName(owner)} ALLOW_CONNECTIONS true CONNECTION LIMIT ${limit}`,
      [],
      ENGINE_CHANGE_MS_MAX,
    );
  const fingerprint = JSON.stringify([id, extensions, hasReaders]);
  const isNew = applied !== fingerprint;
  if (id !== null && (isNew || hasReaders || extensions.length > 0)) {
    using main = await openWithoutOwner(open, session, owner);
    if (isNew) await createRoleFunctions(main);
    if (hasReaders && (await admitReaders(main, owner))) changed.push("privileges");
    changed.push(...(await createExtensions(main, extensions, owner)));
    if (await revokeDblink(main)) changed.push("privileges of dblink");
  }
  if (!isNew) return changed;
  await createStatistics(session);
  let isComplete = true;
  for (const name of await listDatabases(session, "open"))
    if (name !== owner)
      await applyToOther(() => openWithoutOwner(open, session, name), contents).catch(
        () => (isComplete = false),
      );
  if (isComplete)
    await session.query(
      `COMMENT ON ROLE ${session.quoteName(ROLE_ADMINISTRATOR)} IS ${session.quoteText(fingerprint)}`,
    );
  return changed;
}

/** The owner may have locked or dropped such a database, so a failure only means that the next change tries again. */
async function applyToOther(open: () => Promise<Session>, { owner, extensions, hasReaders }: Contents) {
  using session = await open();
  await createRoleFunctions(session);
  if (hasReaders) await admitReaders(session, owner);
  // Some extensions, such as pg_cron, can be in only one database.
  for (const name of extensions) await createExtensions(session, [name], owner).catch(rethrowIfUnreachable);
  await revokeDblink(session);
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
     WHERE pg_has_role($1::name, relowner, 'USAGE') AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relpersistence <> 't'`,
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
