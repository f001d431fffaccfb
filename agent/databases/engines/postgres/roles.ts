import { randomBytes } from "node:crypto";

import type { DesiredEngineState, Login } from "#agent/databases/engines/engine-interface.ts";
import { consolePasswordOf } from "#agent/lib/console-password.ts";
import { CONSOLE_USER, furtherLoginsIn } from "#shared/databases/engines/postgres/access.ts";
import { ENGINE_CALL_MS } from "#shared/lib/limits.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import type { LoginRole } from "#shared/model/database-logins.ts";
import { ROLE_ADMINISTRATOR } from "./application-roles.ts";
import { isVerifierOf, verifierOf } from "./scram.ts";
import type { Session } from "./session.ts";

// A role's comment says what muster uses it for. Data restored under another name keeps its owner by renaming that role.

export const COMMENTS = {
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

/** The groups whose members only the superuser chooses, besides the owner. */
const POWERFUL_GROUPS = Object.values(POWERS).flatMap(({ groups }) => groups);

interface Role {
  readonly id: string;
  readonly name: string;
  readonly verifier: string | null;
  readonly comment: string | null;
  readonly groups: readonly string[];
  readonly settings: readonly string[];
  readonly replicates: boolean;
  readonly connectionLimit: number;
  /** Whether it has objects or privileges, which prevent its removal. */
  readonly isInUse: boolean;
}

const ROLES = `
  SELECT oid::text AS id, rolname AS name, rolpassword AS verifier, comment,
    ARRAY(SELECT pg_get_userbyid(roleid)::text FROM pg_auth_members WHERE member = a.oid) AS groups,
    ARRAY(SELECT unnest(setconfig) FROM pg_db_role_setting WHERE setrole = a.oid AND setdatabase = 0) AS settings,
    rolreplication AS replicates, rolconnlimit AS "connectionLimit",
    EXISTS (SELECT FROM pg_shdepend WHERE refobjid = a.oid) AS "isInUse"
  FROM pg_authid a, shobj_description(oid, 'pg_authid') comment WHERE rolname = ANY ($1) OR comment = ANY ($2)`;

interface Request {
  readonly connectionLimit: number;
  /** Returns further statements for the transaction, given the owner's present name. */
  readonly withOwner: (before: string | undefined) => Promise<readonly string[]>;
}

/** Makes the roles the desired ones, in one transaction. Returns what has changed. */
export async function applyRoles(
  session: Session,
  desired: DesiredEngineState,
  { connectionLimit, withOwner }: Request,
): Promise<readonly string[]> {
  const { user, replUser } = desired;
  const logins = user === null ? [] : [...furtherLoginsIn(desired), consoleLoginOf(user, replUser)];
  const names = [user ?? [], replUser ?? [], logins].flat().map(({ name }) => name);
  const roles = await session.query<Role>(ROLES, [
    [...names, READERS, ROLE_ADMINISTRATOR],
    Object.values(COMMENTS),
  ]);
  const { owner, replication, further, removed } = ownRolesIn(roles);
  const exists = (group: string): boolean => roles.some(({ name }) => name === group);
  const unlisted = further.filter((role) => !logins.some(({ name }) => name === role.name));
  // A role of the application's makes way for a login of its name.
  const displaced = new Map(
    roles
      .filter((role) => names.includes(role.name) && ![owner, replication, ...further].includes(role))
      .map(({ name }) => [name, session.quoteName(`${name.slice(0, 50)}_${randomSuffix()}`)]),
  );
  const limitOf = (existing: Role | undefined, { name }: Login): string[] =>
    existing?.connectionLimit === connectionLimit
      ? []
      : [`ALTER ROLE ${session.quoteName(name)} CONNECTION LIMIT ${connectionLimit}`];
  const changes = {
    "removed logins": [
      ...unlisted.flatMap((role) => removalOf(session, role, owner)),
      ...removed.flatMap((role) =>
        role.isInUse || displaced.has(role.name) ? [] : removalOf(session, role),
      ),
    ],
    roles: [
      ...[...displaced].map(([name, to]) => `ALTER ROLE ${session.quoteName(name)} RENAME TO ${to}`),
      // The group exists from the start, so that the application cannot take its name.
      ...(exists(READERS) ? [] : [`CREATE ROLE ${session.quoteName(READERS)}`]),
    ],
    repl_user: await loginStatements(session, "repl_user", replication, replUser),
    user: await loginStatements(session, "user", owner, user),
    database: user === null ? [] : await withOwner(owner?.name),
    logins: [] as string[],
  };
  if (user !== null)
    changes.user.push(
      ...limitOf(owner, user),
      ...(exists(ROLE_ADMINISTRATOR) ? [] : creationRightsOf(session, user)),
    );
  for (const login of logins) {
    const existing = further.find(({ name }) => name === login.name);
    const namesake = displaced.get(login.name);
    changes.logins.push(
      ...(await loginStatements(session, "further", existing, login)),
      ...powerStatements(session, existing, login, { before: owner?.name, after: user?.name ?? "" }),
      ...limitOf(existing, login),
      // The privileges and policies for that name, as from an import, are meant for the login.
      ...(namesake === undefined ? [] : [`GRANT ${namesake} TO ${session.quoteName(login.name)}`]),
    );
  }
  const statements = Object.values(changes).flat();
  if (statements.length > 0) await changeRoles(session, statements.join(";"));
  return Object.entries(changes).flatMap(([what, { length }]) => (length === 0 ? [] : what));
}

function consoleLoginOf(user: Login, replUser: Login | null): Login & { readonly role: LoginRole } {
  return {
    name: CONSOLE_USER,
    role: "admin",
    password: consolePasswordOf(user.password, replUser?.password ?? ""),
  };
}

/** The application can comment on its own roles, so each of muster's must also have what only the superuser gives. */
function ownRolesIn(roles: readonly Role[]) {
  const withComment = (comment: string) => roles.filter((role) => role.comment === comment);
  const canCreateRoles = roles.some(({ name }) => name === ROLE_ADMINISTRATOR);
  const owner = withComment(COMMENTS.user).find(
    ({ groups }) => !canCreateRoles || groups.includes(ROLE_ADMINISTRATOR),
  );
  return {
    owner,
    replication: withComment(COMMENTS.repl_user).find(({ replicates }) => replicates),
    further: withComment(COMMENTS.further).filter(({ groups }) =>
      groups.some((name) => name === owner?.name || POWERFUL_GROUPS.includes(name)),
    ),
    removed: withComment(COMMENTS.removed),
  };
}

/** Lets the owner create databases and roles. See application-roles.ts. */
function creationRightsOf(session: Session, { name }: Login): string[] {
  const [owner, administrator] = [session.quoteName(name), session.quoteName(ROLE_ADMINISTRATOR)];
  return [
    `CREATE ROLE ${administrator} NOINHERIT ROLE ${owner}`,
    `ALTER ROLE ${owner} CREATEDB`,
    `DO $$ BEGIN IF current_setting('server_version_num')::int >= 160000 THEN
       ALTER ROLE ${owner} CREATEROLE;
       ALTER ROLE ALL SET createrole_self_grant = 'set';
     END IF; END $$`,
  ];
}

/** For a name that the application cannot have taken. */
function randomSuffix(): string {
  return randomBytes(4).toString("hex");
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
  // The application decides who has its own roles.
  const lost = [...current.difference(desired)].filter(
    (name) => name === owner.after || POWERFUL_GROUPS.includes(name),
  );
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
    `ALTER ROLE ${role} RENAME TO ${session.quoteName(`muster:removed-${randomSuffix()}`)}`,
  ];
}

function endSessionsOf({ id }: Role): string {
  return `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usesysid = ${Number(id)}`;
}
