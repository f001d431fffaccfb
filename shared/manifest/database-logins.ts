import { extraLoginsOf, loginOf, REPLICATION_USER, type LoginRoles } from "#shared/databases/logins.ts";
import { AGENT_USER, DEFAULT_USER } from "#shared/databases/proxy-user-variants.ts";
import { EXTRA_LOGINS_MAX, type LoginRole } from "#shared/model/database-logins.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import type { DecryptedNode, RegisteredNode } from "#shared/registry/records/database-node.ts";
import { invalid, type Draft } from "./draft.ts";
import { diff, sortedMap } from "./section.ts";

// A manifest names a database's further logins and their roles. It never holds their passwords.

type Roles = Readonly<Record<string, LoginRole>>;

export function rolesOf(node: Pick<DecryptedNode, "extraLogins">): Roles {
  return sortedMap(extraLoginsOf(node).logins.map(({ name, role }) => [name, role]));
}

/**
 * Compares a database's logins with those that a manifest lists. Only pruning removes any.
 *
 * @param node A replica of the database, unless it is new.
 */
export function planLogins(
  draft: Draft,
  {
    name,
    engine,
    node,
  }: { readonly name: string; readonly engine: EngineKind; readonly node?: RegisteredNode | undefined },
  listed: Roles | undefined,
): { readonly fields: ReturnType<typeof diff>; readonly change: { readonly logins?: LoginRoles } } {
  if (listed === undefined) return { fields: [], change: {} };
  const path = ["databases", name, "logins"];
  const opened = node && draft.options.openLogins(node);
  const before = rolesOf(opened ?? {});
  const after = { ...(!draft.options.prunes && before), ...listed };
  const fields = diff({ logins: before }, { logins: after });
  if (fields.length === 0) return { fields, change: {} };
  if (!ENGINES[engine].hasFurtherLogins) throw invalid(path, "further logins need Redis or PostgreSQL");
  if (Object.keys(after).length > EXTRA_LOGINS_MAX)
    throw invalid(path, `a database has at most ${EXTRA_LOGINS_MAX} further logins`);
  const own = opened
    ? [opened.user, opened.replUser].map((one) => loginOf(one)?.name)
    : [name, REPLICATION_USER];
  const added = Object.keys(after).filter((login) => !Object.hasOwn(before, login));
  const reserved = added.find(
    (login) =>
      [DEFAULT_USER, AGENT_USER, ...own].includes(login) || ENGINES[engine].reservedNames?.test(login),
  );
  if (reserved !== undefined) throw invalid([...path, reserved], "the name is reserved");
  if (added.length > 0)
    draft.notes.push(`New logins get new passwords; see \`muster databases logins ${name}\`.`);
  const removed = Object.keys(before).filter((login) => !Object.hasOwn(after, login));
  return {
    fields,
    change: { logins: { ...Object.fromEntries(removed.map((login) => [login, null])), ...listed } },
  };
}
