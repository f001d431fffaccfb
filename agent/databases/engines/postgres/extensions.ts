import { randomUUID } from "node:crypto";

import { ENGINE_CHANGE_MS_MAX } from "#shared/lib/limits.ts";
import type { Session } from "./session.ts";

// An extension's script runs as the superuser, with its own schema and those of its requirements as the search path.
// A function or operator of the owner's there could take the place of one that the script means.

interface Extension {
  readonly name: string;
  readonly isInstalled: boolean;
  /** Whether the owner could create it too, so that its script must withstand this. */
  readonly isTrusted: boolean;
  readonly isRelocatable: boolean;
  /** The schema that it is in, or would be. */
  readonly schema: string;
  readonly requires: readonly string[];
}

const EXTENSION = `
  SELECT name, e.oid IS NOT NULL AS "isInstalled", trusted AS "isTrusted", relocatable AS "isRelocatable",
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

/** An extension that is no longer listed stays, because dropping it would drop the data of its types. */
export async function createExtensions(
  session: Session,
  names: readonly string[],
): Promise<readonly string[]> {
  const existing = await session.query<{ name: string }>("SELECT extname AS name FROM pg_extension");
  const missing = names.filter((name) => !existing.some((one) => one.name === name));
  for (const name of missing) await createExtension(session, name);
  return missing.map((name) => `extension ${name}`);
}

/** Returns the extension's schema. */
async function createExtension(session: Session, name: string): Promise<string> {
  const [extension] = await session.query<Extension>(EXTENSION, [name]);
  if (extension === undefined) throw new Error(`the extension ${name} is not installed on this host`);
  const { isInstalled, isTrusted, isRelocatable, schema, requires } = extension;
  if (isInstalled) return schema;
  const searched = isRelocatable ? [] : [schema];
  for (const required of requires) searched.push(await createExtension(session, required));
  const [foreign] = isTrusted ? [] : await session.query<{ schema: string }>(FOREIGN_CODE, [searched]);
  if (foreign !== undefined)
    throw new Error(
      `the extension ${name} could run the functions in the schema ${foreign.schema} as the superuser; move them to another schema until it is created`,
    );
  const [quoted, empty] = [session.quoteName(name), session.quoteName(randomUUID())];
  // No other session sees the empty schema, which lasts only for this transaction.
  const statements = isRelocatable
    ? `CREATE SCHEMA ${empty}; CREATE EXTENSION ${quoted} SCHEMA ${empty};
       ALTER EXTENSION ${quoted} SET SCHEMA public; DROP SCHEMA ${empty}`
    : `CREATE EXTENSION ${quoted}${schema === "public" ? " SCHEMA public" : ""}`;
  await session.query(statements, [], ENGINE_CHANGE_MS_MAX);
  return schema;
}
