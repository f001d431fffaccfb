import type { ScriptPart } from "./script-scanner.ts";

// Decides which parts of a dump are run. This makes an honest dump fit its new database. It protects nothing: the
// application's login, which runs the statements, may do all that they can.

export const WHOLE_SERVER =
  "it is from pg_dumpall, and holds a whole server; dump one database with `pg_dump -Fc DATABASE`";

const NAME = String.raw`(?:"(?:[^"]|"")+"|[^\s"';]+)`;
const OWNER_CHANGE = new RegExp(String.raw`\sOWNER\s+TO\s+${NAME}\s*;$`, "i");
const EXTENSION = new RegExp(String.raw`^CREATE\s+EXTENSION\s+(?:IF\s+NOT\s+EXISTS\s+)?(${NAME})`, "i");
const PRIVILEGES =
  /^(?:GRANT|REVOKE|ALTER\s+DEFAULT\s+PRIVILEGES|(?:RE)?SET\s+(?:SESSION\s+AUTHORIZATION|ROLE))\b/i;
const SUPERFLUOUS = [
  // The whole script runs in one transaction.
  /^(?:BEGIN|START\s+TRANSACTION|COMMIT|END)\b/i,
  // A newer pg_dump sets timeouts that an older server does not know.
  /^SET\s+(?:\w+_timeout|default_tablespace|default_with_oids)\b/i,
  /^(?:(?:CREATE|DROP)\s+DATABASE|COMMENT\s+ON\s+(?:DATABASE|EXTENSION)|CREATE\s+SCHEMA\s+"?public"?\s*;)/i,
];
/** What `pg_dump --clean` begins with. */
const CLEANUP = /^(?:DROP\s|ALTER\s.*\sDROP\s|CREATE OR REPLACE VIEW|SELECT pg_catalog\.lo_unlink)/i;
/** What belongs to the source's server, by its name for the job's log. */
const OMITTED = {
  "the settings of ALTER DATABASE": /^ALTER\s+(?:DATABASE|ROLE\s+\S+\s+IN\s+DATABASE)\s/i,
  "publications and subscriptions": /^(?:CREATE|ALTER|COMMENT\s+ON)\s+(?:PUBLICATION|SUBSCRIPTION)\s/i,
};

export function whyTooNew(source: number, target: number): string | null {
  return source > target
    ? `it is from PostgreSQL ${source}, but this database runs ${target}; install postgresql-${source} on the hosts, and create the database with \`--engine-version ${source}\``
    : null;
}

/** Returns the extension that a statement creates, if any. */
export function extensionCreatedBy(statement: string): string | undefined {
  return EXTENSION.exec(statement)?.[1]?.replaceAll('"', "");
}

/** Sees each part of one script in order. Throws a reason for the operator if the script cannot be loaded. */
export class ScriptReview {
  readonly #major: number;
  readonly #isUnicode: boolean;
  readonly #omitted = new Set<string>();
  #framing: "none" | "begun" | "complete" = "none";
  #hasCreated = false;
  #hasStatements = false;
  #connection: string | null = null;

  /**
   * @param major The version that loads the script.
   * @param isUnicode Whether a byte-order mark overrules the encoding that the script states.
   */
  constructor(major: number, isUnicode: boolean) {
    this.#major = major;
    this.#isUnicode = isUnicode;
  }

  /** Returns whether a part is a statement to run. */
  admits({ type, text, line }: Extract<ScriptPart, { line: number }>): boolean {
    if (type === "comment") this.#readComment(text);
    if (type === "command") this.#checkCommand(text, line);
    if (type !== "statement") return false;
    this.#hasStatements = true;
    if (/^(?:ROLLBACK|ABORT|PREPARE\s+TRANSACTION)\b/i.test(text))
      throw new Error(`line ${line} ends the transaction, but an import loads all of a file or nothing`);
    if (PRIVILEGES.test(text) || (/^ALTER\s/i.test(text) && OWNER_CHANGE.test(text.slice(-256))))
      return false;
    if (SUPERFLUOUS.some((pattern) => pattern.test(text))) return false;
    if (this.#isUnicode && /^SET\s+client_encoding\b/i.test(text)) return false;
    if (this.#framing === "begun" && !this.#hasCreated && CLEANUP.test(text.slice(0, 1024))) return false;
    const [omitted] = Object.entries(OMITTED).find(([, pattern]) => pattern.test(text)) ?? [];
    if (omitted !== undefined) this.#omitted.add(omitted);
    else this.#hasCreated ||= /^CREATE\s/i.test(text);
    return omitted === undefined;
  }

  /** Returns what was omitted, besides owners and privileges. */
  end(): readonly string[] {
    if (this.#framing === "begun")
      throw new Error('the file is incomplete: it lacks the last line, "PostgreSQL database dump complete"');
    if (!this.#hasStatements) throw new Error("the file has no SQL statements");
    return [...this.#omitted];
  }

  #readComment(text: string): void {
    if (text === "-- PostgreSQL database cluster dump") throw new Error(WHOLE_SERVER);
    if (text === "-- PostgreSQL database dump") this.#framing = "begun";
    if (text === "-- PostgreSQL database dump complete") this.#framing = "complete";
    const [, major = 0] = /^-- Dumped from database version (\d+)/.exec(text) ?? [];
    const reason = whyTooNew(Number(major), this.#major);
    if (reason !== null) throw new Error(reason);
  }

  /** pg_dump itself writes `\restrict`, and with `--create` it connects to the one database. */
  #checkCommand(text: string, line: number): void {
    const [command = ""] = /^\\[^\s\\]{0,20}/.exec(text) ?? [];
    const isConnection =
      this.#framing === "begun" && command === "\\connect" && text === (this.#connection ??= text);
    if (isConnection || ["\\restrict", "\\unrestrict", "\\encoding"].includes(command)) return;
    throw new Error(
      `line ${line} has the psql command ${command}, but an import runs only SQL, in one database; remove the line`,
    );
  }
}
