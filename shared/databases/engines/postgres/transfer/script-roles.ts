import { NAME, outerTokensOf, quoteName, unquoteName, type Token } from "./statement-tokens.ts";

// Fits a dump's roles to its new database. The source's main owner becomes the application's login. Every other role
// keeps its name, its objects and its privileges, but cannot log in.

const OWNER_CHANGE = new RegExp(String.raw`\sOWNER\s+TO\s+(${NAME})\s*;$`, "i");
const KEYWORDS = new Set(["PUBLIC", "CURRENT_USER", "CURRENT_ROLE", "SESSION_USER", "USER"]);
/** The superusers of the usual sources, and the former logins of muster's. */
const SOURCE_ADMINISTRATORS = /^(?:postgres$|muster:(?!read$))/;

export const PRIVILEGES = /^(?:GRANT|REVOKE|ALTER\s+DEFAULT\s+PRIVILEGES)\b/i;
export const NAMES_ROLES = /^(?:CREATE|ALTER)\s+(?:POLICY|USER\s+MAPPING)\b/i;

export interface MappedStatement {
  readonly text: string;
  /** The roles that must exist for it. */
  readonly roles: readonly string[];
  /** Those of them whose rights the application's login needs for it. */
  readonly owners: readonly string[];
}

export class ScriptRoles {
  readonly #application: { readonly role: string; readonly database: string };
  #databaseOwner: string | null = null;
  /** The statements that give objects to each role. */
  readonly #owned = new Map<string, string[]>();
  readonly #tableOwners = new Set<string>();

  constructor(application: { readonly role: string; readonly database: string }) {
    this.#application = application;
  }

  /** Returns whether a statement changes an owner. `otherOwners` then has it, unless the application's login stays the owner. */
  takeOwnerChange(text: string): boolean {
    const [, name] = (/^ALTER\s/i.test(text) && OWNER_CHANGE.exec(text.slice(-256))) || [];
    if (name === undefined) return false;
    const role = unquoteName(name);
    if (/^ALTER\s+DATABASE\s/i.test(text)) this.#databaseOwner = role;
    else if (!/^ALTER\s+(?:SCHEMA\s+"?public"?|PUBLICATION|SUBSCRIPTION)\s/i.test(text) && isOwnName(name)) {
      if (/^ALTER\s+TABLE\s/i.test(text)) this.#tableOwners.add(role);
      if (!this.#owned.has(role)) this.#owned.set(role, []);
      this.#owned.get(role)?.push(text);
    }
    return true;
  }

  get otherOwners(): readonly (readonly [role: string, statements: readonly string[]])[] {
    return [...this.#owned].filter(([role]) => !this.isApplication(role));
  }

  /** A dump names the owners of all its tables before its first policy or privilege. */
  isApplication(role: string): boolean {
    const isPresumed = (one: string): boolean =>
      one === this.#application.role || one === this.#databaseOwner || SOURCE_ADMINISTRATORS.test(one);
    if (isPresumed(role)) return true;
    const owners = [...(this.#tableOwners.size > 0 ? this.#tableOwners : this.#owned.keys())];
    return role === owners[0] && !owners.some(isPresumed);
  }

  /** Rewrites a statement of `PRIVILEGES` or `NAMES_ROLES`. */
  map(text: string): MappedStatement {
    const tokens = outerTokensOf(text);
    const after = (word: string): number => tokens.findIndex((token) => token.word === word) + 1;
    const isDefault = tokens[1]?.word === "DEFAULT";
    const creators = isDefault ? listAt(tokens, after("FOR") && after("FOR") + 1) : [];
    const named = [
      ...creators,
      ...(tokens[1]?.word === "USER" ? listAt(tokens, after("FOR")) : []),
      ...(after("ON") === 0 && PRIVILEGES.test(text) ? listAt(tokens, 1) : []),
      ...(after("RENAME") === 0 ? listAt(tokens, after("TO") || after("FROM")) : []),
    ].filter((token) => isOwnName(token.text));
    const edits = new Map<Token, string>();
    for (const token of named)
      if (this.isApplication(unquoteName(token.text))) edits.set(token, quoteName(this.#application.role));
    if (PRIVILEGES.test(text) && tokens[after("ON")]?.word === "DATABASE")
      for (const token of listAt(tokens, after("ON") + 1))
        edits.set(token, quoteName(this.#application.database));
    const grantor = tokens.findIndex(
      (token, at) => token.word === "GRANTED" && tokens[at + 1]?.word === "BY",
    );
    if (grantor !== -1) for (const token of tokens.slice(grantor, grantor + 3)) edits.set(token, "");
    const othersIn = (list: readonly Token[]): string[] =>
      list
        .filter((token) => named.includes(token) && !edits.has(token))
        .map((token) => unquoteName(token.text));
    let result = text;
    for (const [{ start, end }, to] of [...edits].toSorted(([a], [b]) => b.start - a.start))
      result = result.slice(0, start) + to + result.slice(end);
    return { text: result, roles: othersIn(named), owners: othersIn(creators) };
  }
}

/** Whether a role's name as written is neither a keyword nor one of PostgreSQL's own. */
function isOwnName(text: string): boolean {
  return !KEYWORDS.has(text.toUpperCase()) && !unquoteName(text).startsWith("pg_");
}

/** Returns the names that commas separate from an index on. Index 0 stands for none. */
function listAt(tokens: readonly Token[], from: number): Token[] {
  if (from === 0) return [];
  const list: Token[] = [];
  for (let at = from; ; at += 2) {
    const token = tokens[at];
    if (token !== undefined) list.push(token);
    if (tokens[at + 1]?.text !== ",") break;
  }
  return list;
}
