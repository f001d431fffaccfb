import type { DesiredEngineState, Login } from "#agent/databases/engines/engine-interface.ts";
import { furtherLoginsIn } from "#shared/databases/engines/postgres/access.ts";
import { ENGINE_CALL_MS } from "#shared/lib/limits.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import type { LoginRole } from "#shared/model/database-logins.ts";
import { isVerifierOf, verifierOf } from "./scram.ts";
import type { Session } from "./session.ts";

// A role's comment says what muster uses it for. Data restored under another name keeps its owner by renaming that role.

const COMMENTS = {
  user: "muster: the application",
  repl_user: "muster: replication",
  further: "muster: a further login",
  removed: "muster: a removed login that still has objects or privileges",
} as const;

/** The group of the `read-only` logins. `pg_read_all_data` would show them the hashes of all passwords. */
export const READERS = "muster:read";

/** What `pg_rewind` calls, and the driver of another replica. */
const REPLICATION_FUNCTIONS = [
  "pg_ls_dir(text, boolean, boolean)",
  "pg_stat_file(text, boolean)",
  "pg_read_binary_file(text)",
  "pg_read_binary_file(text, bigint, bigint, boolean)",
];

/** `actsAsOwner`: sessions begin as the application's role, which therefore owns all that they create. */
const POWERS: Readonly<
  Record<LoginRole, { readonly groups: readonly string[]; readonly actsAsOwner: boolean }>
> = {
  admin: { groups: ["pg_monitor", "pg_signal_backend"], actsAsOwner: true },
  "read-write": { groups: [], actsAsOwner: true },
  "read-only": { groups: [READERS], actsAsOwner: false },
  monitoring: { groups: ["pg_monitor"], actsAsOwner: false },
};

const LOCK_NOT_AVAILABLE = "55P03";

interface Role {
  readonly id: string;
  readonly name: string;
  readonly verifier: string | null;
  readonly comment: string | null;
  readonly groups: readonly string[];
  readonly settings: readonly string[];
  /** Whether it has objects or privileges, which prevent its removal. */
  readonly isInUse: boolean;
}

const ROLES = `
  SELECT oid::text AS id, rolname AS name, rolpassword AS verifier, shobj_description(oid, 'pg_authid') AS comment,
    ARRAY(SELECT pg_get_userbyid(roleid)::text FROM pg_auth_members WHERE member = a.oid) AS groups,
    ARRAY(SELECT unnest(setconfig) FROM pg_db_role_setting WHERE setrole = a.oid AND setdatabase = 0) AS settings,
    EXISTS (SELECT FROM pg_shdepend WHERE refobjid = a.oid) AS "isInUse"
  FROM pg_authid a WHERE rolname !~ '^pg_'`;

/** Makes the roles the desired ones, in one transaction. Returns what has changed. */
export async function applyRoles(session: Session, desired: DesiredEngineState): Promise<readonly string[]> {
  const roles = await session.query<Role>(ROLES);
  const withComment = (comment: string) => roles.filter((role) => role.comment === comment);
  const { user, replUser } = desired;
  const [owner] = withComment(COMMENTS.user);
  const further = withComment(COMMENTS.further);
  const logins = user === null ? [] : furtherLoginsIn(desired);
  const unlisted = further.filter((role) => !logins.some(({ name }) => name === role.name));
  const needsReaders = logins.some(({ role }) => role === "read-only");
  const changes = {
    "removed logins": [
      ...unlisted.flatMap((role) => removalOf(session, role, owner)),
      ...withComment(COMMENTS.removed).flatMap((role) => (role.isInUse ? [] : removalOf(session, role))),
    ],
    repl_user: await loginStatements(session, "repl_user", withComment(COMMENTS.repl_user)[0], replUser),
    user: await loginStatements(session, "user", owner, user),
    logins:
      needsReaders && !roles.some(({ name }) => name === READERS)
        ? [`CREATE ROLE ${session.quoteName(READERS)}`]
        : [],
  };
  for (const login of logins) {
    const existing = further.find(({ name }) => name === login.name);
    changes.logins.push(
      ...(await loginStatements(session, "further", existing, login)),
      ...powerStatements(session, existing, login, { before: owner?.name, after: user?.name ?? "" }),
    );
  }
  const statements = Object.values(changes).flat();
  if (statements.length > 0) await changeRoles(session, statements.join(";"));
  return Object.entries(changes).flatMap(([what, { length }]) => (length === 0 ? [] : what));
}

/** A login may alter its own role, and could prevent a rotation by leaving that transaction open. */
async function changeRoles(session: Session, statements: string): Promise<void> {
  try {
    await session.query(statements, [], ENGINE_CALL_MS);
  } catch (error) {
    if (errorCode(error) !== LOCK_NOT_AVAILABLE) throw error;
    await session.query(
      `SELECT pg_terminate_backend(pid) FROM pg_locks JOIN pg_stat_activity USING (pid)
       WHERE relation IN ('pg_authid'::regclass, 'pg_db_role_setting'::regclass) AND mode <> 'AccessShareLock'
         AND client_addr IS NOT NULL`,
    );
    await session.query(statements, [], ENGINE_CALL_MS);
  }
}

async function loginStatements(
  session: Session,
  purpose: keyof typeof COMMENTS,
  existing: Role | undefined,
  login: Login | null,
): Promise<string[]> {
  if (login === null) return [];
  const { name, password } = login;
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

/** @param owner The name of the application's role, before and after this transaction. */
function powerStatements(
  session: Session,
  existing: Role | undefined,
  login: Login & { readonly role: LoginRole },
  owner: { readonly before: string | undefined; readonly after: string },
): string[] {
  const { groups, actsAsOwner } = POWERS[login.role];
  const role = session.quoteName(login.name);
  const desired = new Set([...groups, ...(actsAsOwner ? [owner.after] : [])]);
  const current = new Set(existing?.groups.map((name) => (name === owner.before ? owner.after : name)));
  const lost = [...current.difference(desired)];
  const setting = existing?.settings.find((one) => one.startsWith("role="));
  const change = actsAsOwner ? `SET role = ${session.quoteText(owner.after)}` : "RESET role";
  return [
    ...lost.map((group) => `REVOKE ${session.quoteName(group)} FROM ${role}`),
    ...[...desired.difference(current)].map((group) => `GRANT ${session.quoteName(group)} TO ${role}`),
    ...(setting === (actsAsOwner ? `role=${owner.after}` : undefined)
      ? []
      : [`ALTER ROLE ${role} ${change}`]),
    // A session keeps the role that it has set.
    ...(lost.length === 0 || existing === undefined ? [] : [endSessionsOf(existing)]),
  ];
}

/**
 * Dropping a role's objects would lose data, and reassigning them would run its functions as the owner. So a role that
 * is in use stays, without powers and under another name, and the owner may act as it.
 */
function removalOf(session: Session, existing: Role, owner?: Role): string[] {
  const role = session.quoteName(existing.name);
  if (!existing.isInUse) return [`DROP ROLE ${role}`];
  return [
    ...existing.groups.map((group) => `REVOKE ${session.quoteName(group)} FROM ${role}`),
    `ALTER ROLE ${role} NOLOGIN PASSWORD NULL`,
    `COMMENT ON ROLE ${role} IS ${session.quoteText(COMMENTS.removed)}`,
    ...(owner === undefined ? [] : [`GRANT ${role} TO ${session.quoteName(owner.name)}`]),
    `ALTER ROLE ${role} RENAME TO ${session.quoteName(`muster:removed-${existing.id}`)}`,
  ];
}

function endSessionsOf({ id }: Role): string {
  return `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usesysid = ${Number(id)}`;
}
