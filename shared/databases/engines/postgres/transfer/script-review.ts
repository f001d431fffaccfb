import { withIcuCollation } from "./script-locales.ts";
import { NAMES_ROLES, PRIVILEGES, ScriptRoles, type MappedStatement } from "./script-roles.ts";
import type { ScriptPart } from "./script-scanner.ts";
import { NAME, quoteName, unquoteName } from "./statement-tokens.ts";

// Decides how each part of a dump is run. This makes an honest dump fit its new database. It protects nothing: the
// application's login, which runs the statements, may do all that they can.

export const WHOLE_SERVER =
  "it is from pg_dumpall, and holds a whole server; dump one database with `pg_dump -Fc DATABASE`";

const pattern = (source: string) => new RegExp(source, "i");
const EXTENSION = pattern(
  String.raw`^CREATE\s+EXTENSION\s+(?:IF\s+NOT\s+EXISTS\s+)?(${NAME})(?:\s+(?:WITH\s+)?SCHEMA\s+(${NAME}))?`,
);
const NEW_ROLE = pattern(String.raw`^CREATE\s+(?:ROLE|GROUP|USER(?!\s+MAPPING\b))\s+(${NAME})`);
const SETTING = pattern(
  String.raw`^ALTER\s+(?:(?:ROLE|USER)\s+(${NAME})\s+IN\s+)?DATABASE\s+${NAME}\s+(SET\s+(TIME\s+ZONE|(?:"[^"]+"|[\w.])+)[^]*)`,
);
const CONNECTION = /^\\c(?:onnect)?\s+(.*)/;
export const NEW_DATABASE = /^CREATE\s+DATABASE\b/i;
const SUPERFLUOUS = [
  // The whole script runs in one transaction, and as one role.
  /^(?:BEGIN|START\s+TRANSACTION|COMMIT|END|(?:RE)?SET\s+(?:SESSION\s+AUTHORIZATION|ROLE))\b/i,
  // Muster sets the limit itself.
  /^ALTER\s+DATABASE\s.*\sCONNECTION\s+LIMIT\s[\s=\d-]*;$/i,
  // A newer pg_dump sets timeouts that an older server does not know.
  /^SET\s+(?:\w+_timeout|default_tablespace|default_with_oids)\b/i,
  /^(?:(?:CREATE|DROP)\s+DATABASE|COMMENT\s+ON\s+(?:DATABASE|EXTENSION)|CREATE\s+SCHEMA\s+"?public"?\s*;)/i,
];
/** What `pg_dump --clean` begins with. */
const CLEANUP = /^(?:DROP\s|ALTER\s.*\sDROP\s|CREATE OR REPLACE VIEW|SELECT pg_catalog\.lo_unlink)/i;
/** What belongs to the source's server, by its name for the job's log. */
const OMITTED = {
  "the database's flags": /^ALTER\s+DATABASE\s/i,
  "the database's security label": /^SECURITY\s+LABEL\s+FOR\s+\S+\s+ON\s+DATABASE\s/i,
  "publications and subscriptions": /^(?:CREATE|ALTER|COMMENT\s+ON)\s+(?:PUBLICATION|SUBSCRIPTION)\s/i,
};
/** Parameters about running the source. A copy must not be read-only or less durable because its source was. */
const OPERATIONAL =
  /^(?:default_transaction_read_only|synchronous_commit|role|session_authorization|tablespace)$|^(?:log_|track_|pgaudit\.|auto_explain\.|rds\.)|_(?:libraries|tablespaces?)$/;

export function whyTooNew(source: number, target: number): string | null {
  return source > target
    ? `it is from PostgreSQL ${source}, but this database runs ${target}; install postgresql-${source} on the hosts, and create the database with \`--engine-version ${source}\``
    : null;
}

/** Returns the extension that a statement creates, if any. */
export function extensionCreatedBy(statement: string): { name: string; schema: string | null } | undefined {
  const [, name, schema] = EXTENSION.exec(statement) ?? [];
  return name === undefined
    ? undefined
    : { name: unquoteName(name), schema: schema ? unquoteName(schema) : null };
}

/** Whether a statement can be among those that precede a dump's own objects. */
export function isPreamble(statement: string): boolean {
  return !/^(?:COPY|INSERT|CREATE(?!\s+(?:DATABASE|SCHEMA|EXTENSION|ROLE|USER|OR REPLACE VIEW)\b))\b/i.test(
    statement,
  );
}

export interface ReviewTarget {
  /** The version that loads the script. */
  readonly major: number;
  /** The application's login. */
  readonly role: string;
  readonly database: string;
  /** The parameters that the operator has set, in lower case. They take precedence over the script's. */
  readonly options: readonly string[];
}

export type Step = MappedStatement &
  (
    | { readonly type: "statement" | "privilege" | "role" }
    | { readonly type: "setting"; readonly name: string }
  );

/** Sees each part of one script in order. Throws a reason for the operator if the script cannot be loaded. */
export class ScriptReview {
  readonly roles: ScriptRoles;
  /** What the import leaves out, for the job's log. */
  readonly omitted = new Set<string>();
  /** How many tables have policies that do not apply to their owner. */
  unforcedTables = 0;
  readonly #target: ReviewTarget;
  readonly #isUnicode: boolean;
  #framing: "none" | "begun" | "complete" = "none";
  #hasCreated = false;
  #hasStatements = false;
  #connection: string | null = null;

  /** @param isUnicode Whether a byte-order mark overrules the encoding that the script states. */
  constructor(target: ReviewTarget, isUnicode: boolean) {
    this.roles = new ScriptRoles(target);
    this.#target = target;
    this.#isUnicode = isUnicode;
  }

  /** Returns what to run for a part, if anything. */
  read({ type, text, line }: Extract<ScriptPart, { line: number }>): Step | null {
    if (type === "comment") this.#readComment(text);
    if (type === "command") this.#checkCommand(text, line);
    if (type !== "statement") return null;
    this.#hasStatements = true;
    if (/^(?:ROLLBACK|ABORT|PREPARE\s+TRANSACTION)\b/i.test(text))
      throw new Error(`line ${line} ends the transaction, but an import loads all of a file or nothing`);
    if (SUPERFLUOUS.some((one) => one.test(text)) || this.roles.takeOwnerChange(text)) return null;
    if (this.#isUnicode && /^SET\s+client_encoding\b/i.test(text)) return null;
    if (this.#framing === "begun" && !this.#hasCreated && CLEANUP.test(text.slice(0, 1024))) return null;
    if (PRIVILEGES.test(text)) return { type: "privilege", ...this.roles.map(text) };
    if (NAMES_ROLES.test(text)) return { type: "statement", ...this.roles.map(text) };
    const [, role] = NEW_ROLE.exec(text) ?? [];
    if (role !== undefined) return this.#readRole(unquoteName(role), text);
    const setting = SETTING.exec(text);
    if (setting !== null) return this.#readSetting(setting);
    const [omitted] = Object.entries(OMITTED).find(([, one]) => one.test(text)) ?? [];
    if (omitted !== undefined) return this.#omit(omitted);
    this.#hasCreated ||= /^CREATE\s/i.test(text);
    const [, security] =
      /^ALTER\s+TABLE\s.*\s(ENABLE|FORCE)\s+ROW\s+LEVEL\s+SECURITY\b/i.exec(text.slice(0, 512)) ?? [];
    if (security !== undefined) this.unforcedTables += /^E/i.test(security) ? 1 : -1;
    return { type: "statement", text: withIcuCollation(text), roles: [], owners: [] };
  }

  end(): void {
    if (this.#framing === "begun")
      throw new Error('the file is incomplete: it lacks the last line, "PostgreSQL database dump complete"');
    if (!this.#hasStatements) throw new Error("the file has no SQL statements");
  }

  #omit(what: string): null {
    this.omitted.add(what);
    return null;
  }

  #readRole(role: string, text: string): Step | null {
    if (role === this.#target.role) return null;
    if (!/^CREATE\s+(?:ROLE|GROUP)\s+(?:"(?:[^"]|"")+"|\w+)(?:\s+(?:WITH|NOLOGIN))*\s*;$/i.test(text))
      this.#omit("the passwords and attributes of roles");
    return { type: "role", text, roles: [role], owners: [] };
  }

  #readSetting([, role, assignment, parameter = ""]: RegExpExecArray): Step | null {
    const name = parameter.replaceAll(/["\s]/g, "").toLowerCase();
    if (role !== undefined && !this.roles.isApplication(unquoteName(role)))
      return this.#omit("the settings of other roles");
    if (OPERATIONAL.test(name)) return this.#omit(`the setting ${name}`);
    if (this.#target.options.includes(name)) return null;
    const text = `ALTER DATABASE ${quoteName(this.#target.database)} ${assignment}`;
    return { type: "setting", name, text, roles: [], owners: [] };
  }

  #readComment(text: string): void {
    if (text === "-- PostgreSQL database cluster dump") throw new Error(WHOLE_SERVER);
    if (text === "-- PostgreSQL database dump") this.#framing = "begun";
    if (text === "-- PostgreSQL database dump complete") this.#framing = "complete";
    const [, major = 0] = /^-- Dumped from database version (\d+)/.exec(text) ?? [];
    const reason = whyTooNew(Number(major), this.#target.major);
    if (reason !== null) throw new Error(reason);
  }

  /** pg_dump itself writes `\restrict`. A script may connect anywhere, as long as its objects are in one database. */
  #checkCommand(text: string, line: number): void {
    const [, connection] = CONNECTION.exec(text) ?? [];
    if (connection !== undefined && !this.#hasCreated) this.#connection = connection;
    if (
      connection === this.#connection ||
      /^\\(?:(?:un)?restrict|encoding|echo|set\s+ON_ERROR_STOP)\b/.test(text)
    )
      return;
    const [command = ""] = /^\\[^\s\\]{0,20}/.exec(text) ?? [];
    throw new Error(
      `line ${line} has the psql command ${command}, but an import runs only SQL, in one database; remove the line`,
    );
  }
}
