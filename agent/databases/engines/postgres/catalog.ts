import {
  CfgRefused,
  type DesiredEngineState,
  type Login,
} from "#agent/databases/engines/engine-interface.ts";
import { ADMIN_DATABASE } from "#shared/databases/engines/postgres/server-settings.ts";
import { ENGINE_CHANGE_MS_MAX } from "#shared/lib/limits.ts";
import { postgresOptionsOf } from "#shared/model/postgres-options.ts";
import { isVerifierOf, verifierOf } from "./scram.ts";
import type { Session } from "./session.ts";

// The roles, the database and the extensions. They are part of the data, so only a primary changes them. A role's
// comment says what muster uses it for, and data restored under another name keeps its owner by renaming that role.

const COMMENTS = { user: "muster: the application", repl_user: "muster: replication" } as const;

/** What `pg_rewind` calls, and the driver of another replica. */
const REPLICATION_FUNCTIONS = [
  "pg_ls_dir(text, boolean, boolean)",
  "pg_stat_file(text, boolean)",
  "pg_read_binary_file(text)",
  "pg_read_binary_file(text, bigint, bigint, boolean)",
];

interface Role {
  readonly name: string;
  readonly verifier: string | null;
  readonly comment: string | null;
}

/** Throws `CfgRefused` for a login that PostgreSQL or the guard cannot have. */
export function checkLogins({ user, replUser }: DesiredEngineState): void {
  for (const [purpose, login] of [
    ["user", user],
    ["repl_user", replUser],
  ] as const)
    if (login !== null && /^(?:pg_|(?:public|none|postgres|template[01]|walsender)$)/.test(login.name))
      throw new CfgRefused(purpose, `PostgreSQL reserves the name ${login.name}; choose another one`);
  if (user !== null && user.name === replUser?.name)
    throw new CfgRefused("user", "replication uses this name");
}

/** @param open Opens a session of the superuser in a database. */
export async function applyCatalog(
  open: (database: string) => Promise<Session>,
  { user, replUser, cfg }: DesiredEngineState,
): Promise<readonly string[]> {
  using session = await open(ADMIN_DATABASE);
  const roles = await session.query<Role>(
    "SELECT rolname AS name, rolpassword AS verifier, shobj_description(oid, 'pg_authid') AS comment FROM pg_authid",
  );
  const changed: string[] = [];
  for (const [purpose, login] of [
    ["repl_user", replUser],
    ["user", user],
  ] as const) {
    const existing = roles.find(({ comment }) => comment === COMMENTS[purpose]);
    const statements = login === null ? [] : await statementsFor(session, purpose, existing, login);
    if (statements.length === 0) continue;
    await session.query(statements.join(";"));
    changed.push(purpose);
  }
  if (user === null) return changed;
  if (await applyDatabase(session, user.name)) changed.push("database");
  const { extensions } = postgresOptionsOf(cfg);
  if (extensions.length === 0) return changed;
  using own = await open(user.name);
  return [...changed, ...(await createExtensions(own, extensions))];
}

async function statementsFor(
  session: Session,
  purpose: keyof typeof COMMENTS,
  existing: Role | undefined,
  { name, password }: Login,
): Promise<readonly string[]> {
  if (existing?.name === name && (await isVerifierOf(existing.verifier, password))) return [];
  const role = session.quoteName(name);
  const setPassword = `ALTER ROLE ${role} PASSWORD ${session.quoteText(await verifierOf(password))}`;
  if (existing?.name === name) return [setPassword];
  if (existing !== undefined)
    return [`ALTER ROLE ${session.quoteName(existing.name)} RENAME TO ${role}`, setPassword];
  const replication = [
    `ALTER ROLE ${role} REPLICATION`,
    `GRANT pg_checkpoint TO ${role}`,
    `GRANT EXECUTE ON FUNCTION ${REPLICATION_FUNCTIONS.join(", ")} TO ${role}`,
  ];
  return [
    `CREATE ROLE ${role} LOGIN`,
    `COMMENT ON ROLE ${role} IS ${session.quoteText(COMMENTS[purpose])}`,
    setPassword,
    ...(purpose === "repl_user" ? replication : []),
  ];
}

/** The database has its owner's name, which is where clients look by default. Returns whether that took a change. */
async function applyDatabase(session: Session, owner: string): Promise<boolean> {
  const [existing] = await session.query<{ name: string }>(
    "SELECT datname AS name FROM pg_database WHERE pg_get_userbyid(datdba) = $1 ORDER BY datname = $1 DESC, oid",
    [owner],
  );
  if (existing?.name === owner) return false;
  const name = session.quoteName(owner);
  const statement =
    existing === undefined
      ? `CREATE DATABASE ${name} OWNER ${name}`
      : `ALTER DATABASE ${session.quoteName(existing.name)} RENAME TO ${name}`;
  await session.query(statement, [], ENGINE_CHANGE_MS_MAX);
  return true;
}

/** An extension that is no longer listed stays, because dropping it would drop the data of its types. */
async function createExtensions(session: Session, names: readonly string[]): Promise<readonly string[]> {
  const existing = await session.query<{ name: string }>("SELECT extname AS name FROM pg_extension");
  const missing = names.filter((name) => !existing.some((one) => one.name === name));
  for (const name of missing)
    await session.query(
      `SET search_path = public; CREATE EXTENSION IF NOT EXISTS ${session.quoteName(name)} CASCADE`,
      [],
      ENGINE_CHANGE_MS_MAX,
    );
  return missing.map((name) => `extension ${name}`);
}
