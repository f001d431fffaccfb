import { Type, type Static } from "typebox";

import { quoteName, quoteText } from "./statement-tokens.ts";

// What belongs to a database, but is in no output of pg_dump.

const Name = Type.String({ minLength: 1, maxLength: 63, pattern: String.raw`^[^\x00]+$` });

export const ServerFacts = Type.Object({
  roles: Type.Array(Name),
  /** Each member has the privileges of its role. */
  memberships: Type.Array(Type.Object({ role: Name, member: Name })),
  /** The parameters that the server or the login sets, and on which results depend. */
  settings: Type.Record(Type.String(), Type.String()),
  /** The further databases of the application. */
  databases: Type.Array(Name),
});
export type ServerFacts = Readonly<Static<typeof ServerFacts>>;

/** The first member of an export that is a tar file. It holds `ServerFacts`. */
export const EXPORT_FACTS = "muster-export.json";
export const MAIN_ARCHIVE = "main.dump";

/** Returns the member with the archive of one of `databases`. */
export function furtherArchiveOf(index: number): string {
  return `further-${index + 1}.dump`;
}

/** The values that a database of muster's has anyway. */
const USUAL: Readonly<Record<string, readonly string[]>> = {
  TimeZone: ["UTC", "Etc/UTC"],
  DateStyle: ["ISO, MDY"],
  IntervalStyle: ["postgres"],
  default_text_search_config: ["pg_catalog.english"],
  default_transaction_isolation: ["read committed"],
  search_path: ['"$user", public', '"$user",public'],
};
export const RESULT_SETTINGS = Object.keys(USUAL);

/** Returns the statements that follow the dump's own. */
export function scriptOfFacts({ roles, memberships, settings }: ServerFacts): string {
  const unusual = Object.entries(USUAL).flatMap(([name, usual]) => {
    const value = settings[name];
    if (value === undefined || usual.includes(value)) return [];
    // The value of `search_path` is a list of names already.
    return `ALTER DATABASE source SET ${name} TO ${name === "search_path" ? value.replace(/^(?:"")?$/, "''") : quoteText(value)}`;
  });
  const statements = [
    "SET client_encoding = 'UTF8'",
    ...roles.map((role) => `CREATE ROLE ${quoteName(role)}`),
    ...memberships.map(({ role, member }) => `GRANT ${quoteName(role)} TO ${quoteName(member)}`),
    ...unusual,
  ];
  return statements.map((statement) => `\n${statement};`).join("");
}
