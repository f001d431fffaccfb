import { randomUUID } from "node:crypto";

import { ENGINE_CHANGE_MS_MAX } from "#shared/lib/limits.ts";
import { handOverExtension } from "./extension-privileges.ts";
import type { Session } from "./session.ts";

// An extension's script runs as the superuser, with its own schema and those of its requirements as the search path.
// A function or operator of the owner's there could take the place of one that the script means.

interface Extension {
  readonly name: string;
  /** Null if the database does not have it. */
  readonly version: string | null;
  /** The version that this host's package would create. */
  readonly available: string;
  /** Whether the owner could create it too, so that its script must withstand this. */
  readonly isTrusted: boolean;
  readonly isRelocatable: boolean;
  /** The schema that it is in, or would be. */
  readonly schema: string;
  readonly requires: readonly string[];
}

const EXTENSION = `
  SELECT name, extversion AS version, version AS available, trusted AS "isTrusted",
    coalesce(extrelocatable, relocatable) AS "isRelocatable",
    coalesce(n.nspname, v.schema, 'public') AS schema, coalesce(requires::text[], '{}') AS requires
  FROM pg_available_extensions JOIN pg_available_extension_versions v USING (name)
    LEFT JOIN pg_extension e ON extname = name LEFT JOIN pg_namespace n ON n.oid = extnamespace
  WHERE name = $1 AND version = default_version`;

/** A script cannot call a trigger function by mistake. */
const FOREIGN_CODE = `
  SELECT nspname AS schema FROM pg_namespace n JOIN (
    SELECT pronamespace, proowner FROM pg_proc WHERE prorettype <> 'trigger'::regtype
    UNION SELECT oprnamespace, oprowner FROM pg_operator
  ) code (namespace, owner) ON namespace = n.oid JOIN pg_roles r ON r.oid = owner
  WHERE nspname = ANY ($1) AND NOT rolsuper`;

/** An extension's owner can add its own objects to it. PostgreSQL records no dependency on the first superuser. */
const FOREIGN_MEMBERS = `
  SELECT pg_describe_object(d.classid, d.objid, 0) AS object
  FROM pg_depend d JOIN pg_extension e ON d.refclassid = e.tableoid AND d.refobjid = e.oid AND d.deptype = 'e'
    JOIN pg_shdepend s ON (s.classid, s.objid, s.deptype) = (d.classid, d.objid, 'o')
    JOIN pg_database b ON b.oid = s.dbid AND datname = current_database()
  WHERE extname = ANY ($1) LIMIT 1`;

/** An extension that is no longer listed stays, because dropping it would drop the data of its types. */
export async function createExtensions(
  session: Session,
  names: readonly string[],
  owner: string,
): Promise<readonly string[]> {
  const existing = await session.query<{ name: string; isAdmins: boolean }>(
    `SELECT extname AS name, pg_get_userbyid(extowner) = current_user AND extname <> 'plpgsql' AS "isAdmins" FROM pg_extension`,
  );
  const due = names.filter((name) => existing.find((one) => one.name === name)?.isAdmins !== false);
  for (const name of due) {
    await createExtension(session, name);
    await handOverExtension(session, name, owner);
  }
  return due.map((name) => `extension ${name}`);
}

/** Returns the extension's schema. */
async function createExtension(session: Session, name: string): Promise<string> {
  const { version, isTrusted, isRelocatable, schema, requires } = await requireExtension(session, name);
  if (version !== null) return schema;
  const searched = isRelocatable ? [] : [schema];
  for (const required of requires) searched.push(await createExtension(session, required));
  if (!isTrusted) await requireNoForeignCode(session, { name, until: "created" }, searched);
  const [quoted, empty] = [session.quoteName(name), session.quoteName(randomUUID())];
  // No other session sees the empty schema, which lasts only for this transaction.
  const statements = isRelocatable
    ? `CREATE SCHEMA ${empty}; CREATE EXTENSION ${quoted} SCHEMA ${empty};
       ALTER EXTENSION ${quoted} SET SCHEMA public; DROP SCHEMA ${empty}`
    : `CREATE EXTENSION ${quoted}${schema === "public" ? " SCHEMA public" : ""}`;
  await session.query(statements, [], ENGINE_CHANGE_MS_MAX);
  return schema;
}

/** Updates an extension to the host's version. Meanwhile it is in an empty schema with its requirements, where they can move. */
export async function updateExtension(session: Session, name: string): Promise<void> {
  const extension = await requireExtension(session, name);
  const run = async (statement: string): Promise<void> => {
    await session.query(statement, [], ENGINE_CHANGE_MS_MAX);
  };
  const update = `ALTER EXTENSION ${session.quoteName(name)} UPDATE`;
  if (extension.isTrusted) return run(update);
  const involved = [extension];
  for (const required of extension.requires) involved.push(await requireExtension(session, required));
  const moving = involved.filter(
    (one) => one.version !== null && one.isRelocatable && !isSystemSchema(one.schema),
  );
  const empty = randomUUID();
  try {
    await run(`BEGIN; CREATE SCHEMA ${session.quoteName(empty)}`);
    for (const one of moving) await run(moveOf(session, one.name, empty));
    const [member] = await session.query<{ object: string }>(FOREIGN_MEMBERS, [
      involved.map((one) => one.name),
    ]);
    if (member !== undefined)
      throw new Error(
        `the application's ${member.object} is part of it; detach that with ALTER EXTENSION … DROP`,
      );
    const searched = involved.filter((one) => !moving.includes(one)).map(({ schema }) => schema);
    await requireNoForeignCode(session, { name, until: "updated" }, searched);
    await run(update);
    for (const one of moving) await run(moveOf(session, one.name, one.schema));
    await run(`DROP SCHEMA ${session.quoteName(empty)}; COMMIT`);
  } catch (error) {
    if (session.isOpen) await run("ROLLBACK");
    throw error;
  }
}

/** Moves an existing extension to a schema of the owner's. Returns its former schema, or null if it has not moved. */
export async function moveExtension(
  session: Session,
  { name, schema }: { readonly name: string; readonly schema: string },
  owner: string,
): Promise<string | null> {
  const extension = await findExtension(session, name);
  if (!extension?.version || extension.schema === schema || [schema, extension.schema].some(isSystemSchema))
    return null;
  if (!extension.isRelocatable)
    throw new Error(
      `it has the extension ${name} in the schema ${schema}, but muster creates it in ${extension.schema}, and PostgreSQL cannot move it`,
    );
  await session.query(
    `CREATE SCHEMA IF NOT EXISTS ${session.quoteName(schema)} AUTHORIZATION ${session.quoteName(owner)};
     ${moveOf(session, name, schema)}`,
    [],
    ENGINE_CHANGE_MS_MAX,
  );
  return extension.schema;
}

/** Undefined if this host lacks the extension. */
export async function findExtension(session: Session, name: string): Promise<Extension | undefined> {
  return (await session.query<Extension>(EXTENSION, [name]))[0];
}

async function requireExtension(session: Session, name: string): Promise<Extension> {
  const extension = await findExtension(session, name);
  if (extension === undefined) throw new Error(`the extension ${name} is not installed on this host`);
  return extension;
}

async function requireNoForeignCode(
  session: Session,
  { name, until }: { readonly name: string; readonly until: "created" | "updated" },
  schemas: readonly string[],
): Promise<void> {
  const [foreign] = await session.query<{ schema: string }>(FOREIGN_CODE, [schemas]);
  if (foreign !== undefined)
    throw new Error(
      `the extension ${name} could run the functions in the schema ${foreign.schema} as the superuser; move them to another schema until it is ${until}`,
    );
}

/** Nothing moves into such a schema, as the owner's objects would come along. */
function isSystemSchema(name: string): boolean {
  return name.startsWith("pg_") || name === "information_schema";
}

function moveOf(session: Session, name: string, schema: string): string {
  return `ALTER EXTENSION ${session.quoteName(name)} SET SCHEMA ${session.quoteName(schema)}`;
}
