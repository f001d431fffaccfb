import { collationsUsedBy } from "#shared/databases/engines/postgres/transfer/script-locales.ts";
import {
  extensionCreatedBy,
  ScriptReview,
  type ReviewTarget,
  type Step,
} from "#shared/databases/engines/postgres/transfer/script-review.ts";
import {
  isCopyFromScript,
  type ScriptPart,
} from "#shared/databases/engines/postgres/transfer/script-scanner.ts";
import { quoteName } from "#shared/databases/engines/postgres/transfer/statement-tokens.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { warningLine } from "#shared/lib/log-warnings.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { LoadRoles } from "./load-roles.ts";
import type { LoadSession } from "./load-session.ts";
import { readable, type OpenScript } from "./script-parts.ts";

/** Enough to show which object a statement is about. Its later words can be data or a password. */
const QUOTED_WORDS = /^[^\n(']{0,80}/;
const LISTED_MAX = 12;

// SQLSTATEs.
const DUPLICATE_OBJECT = ["42710", "42P06"];
const UNDEFINED_OBJECT = "42704";
/** The object is missing, or is not the application's, as are those of a hosting provider or an extension. */
const FOREIGN_OBJECT = ["42501", "42P01", "42883", "3F000", "0LP01", UNDEFINED_OBJECT];
const NOT_REVOKED = "01006";
const REMEDIES: Readonly<Record<string, string>> = {
  "42501": "the application's login, which loads the dump, is no superuser; remove this object from the dump",
  "53200": "if the dump has thousands of tables, add `--option max_locks_per_transaction=1024`",
  "22021": "the file is not in the encoding that its `SET client_encoding` states",
};

export interface ScriptTarget extends ReviewTarget {
  /** Provides a collation of PostgreSQL's own catalog, unless it exists. */
  readonly createCollation: (name: string, icuLocale: string) => Promise<void>;
}

type Statement = Extract<ScriptPart, { type: "statement" }>;

/** Runs a script in the session's open transaction. Returns lines for the job's log. */
export async function runScript(
  session: LoadSession,
  script: OpenScript,
  target: ScriptTarget,
): Promise<readonly string[]> {
  const review = new ScriptReview(target, script.format.mark !== null);
  const run = new ScriptRun(session, review, target);
  let current: { readonly statement: Statement; readonly step: Step } | null = null;
  const explain = (error: unknown): never => {
    throw new Error(describeFailure(error, current, script), { cause: error });
  };
  for await (const parts of script.parts)
    for (const part of parts) {
      if (part.type === "rows") await session.sendRows(part.text).catch(explain);
      else if (part.type === "endOfRows") await session.endRows().catch(explain);
      else {
        const step = review.read(part);
        if (step === null || part.type !== "statement") continue;
        // pg_dump puts all extensions together, so the next statement finds them all tried.
        if (extensionCreatedBy(part.text) === undefined) run.requireExtensions();
        current = { statement: part, step };
        await run.take(step).catch(explain);
      }
    }
  run.requireExtensions();
  review.end();
  return run.end();
}

class ScriptRun {
  readonly #session: LoadSession;
  readonly #review: ScriptReview;
  readonly #target: ScriptTarget;
  readonly #roles: LoadRoles;
  /** The reason for each extension that could not be created. */
  readonly #missing = new Map<string, string>();
  readonly #settings = new Set<string>();
  readonly #collations = new Set<string>();
  readonly #skippedPrivileges: string[] = [];

  constructor(session: LoadSession, review: ScriptReview, target: ScriptTarget) {
    this.#session = session;
    this.#review = review;
    this.#target = target;
    this.#roles = new LoadRoles(session);
  }

  async take(step: Step): Promise<void> {
    for (const role of step.roles) await this.#roles.create(role);
    for (const role of step.owners) await this.#roles.inherit(role);
    if (step.type === "statement") return this.#runStatement(step.text);
    if (step.type === "role") return;
    this.#session.warnings.clear();
    if (step.type === "setting") {
      if (await this.#runUnless([UNDEFINED_OBJECT], step.text)) this.#settings.add(step.name);
      else this.#review.omitted.add(`the setting ${step.name}`);
    } else if (!(await this.#runUnless(FOREIGN_OBJECT, step.text)) || this.#session.warnings.has(NOT_REVOKED))
      this.#skippedPrivileges.push(quotedWordsOf(step.text));
  }

  /** PostgreSQL lets a database's owner create only the extensions that it trusts. */
  requireExtensions(): void {
    if (this.#missing.size === 0) return;
    const names = [...this.#missing.keys()];
    throw new Error(
      `it needs extensions that the application's login cannot create (${[...this.#missing.values()].join("; ")}); install them on the hosts, and add \`--extensions ${names.join(",")}\``,
    );
  }

  async end(): Promise<readonly string[]> {
    const { roles, omitted, unforcedTables } = this.#review;
    const { database, role: application } = this.#target;
    for (const [role, statements] of roles.otherOwners)
      if (!(await this.#roles.handOver(role, statements)))
        omitted.add(`${role} as the owner of some objects`);
    // The access rules decide who may connect.
    await this.#session.run(`GRANT CONNECT ON DATABASE ${quoteName(database)} TO PUBLIC`);
    const names = [...this.#roles.names].filter((name) => !name.startsWith("muster:"));
    const skipped = this.#skippedPrivileges;
    return [
      this.#settings.size > 0 && `The database keeps its settings of ${listOf(this.#settings)}.`,
      names.length > 0 && `The dump's roles keep their privileges, but not their logins: ${listOf(names)}.`,
      omitted.size > 0 && warningLine(`the import has omitted ${listOf(omitted)}`),
      skipped.length > 0 &&
        warningLine(
          `the import has omitted ${skipped.length} of the dump's privileges, whose objects are missing or not the application's, such as \`${skipped[0]}\``,
        ),
      unforcedTables > 0 &&
        warningLine(
          `the login ${application} owns the tables, so their row-level security applies to it only after SET ROLE, or with FORCE ROW LEVEL SECURITY`,
        ),
    ].filter((line) => line !== false);
  }

  async #runStatement(text: string): Promise<void> {
    const extension = extensionCreatedBy(text);
    if (isCopyFromScript(text)) return this.#session.announceRows(text);
    // An extension that muster has created may have brought the schema.
    if (extension !== undefined || /^CREATE\s+SCHEMA\s/i.test(text)) {
      await this.#runUnless(DUPLICATE_OBJECT, text).catch((error: unknown) => {
        if (extension === undefined) throw error;
        this.#missing.set(extension.name, errorMessage(error));
      });
      return;
    }
    for (const [name, icuLocale] of /^INSERT\s/i.test(text) ? [] : collationsUsedBy(text))
      if (!this.#collations.has(name)) {
        this.#collations.add(name);
        await this.#target.createCollation(name, icuLocale);
      }
    return this.#session.run(text);
  }

  /** Returns false if the statement has failed with one of these SQLSTATEs. */
  async #runUnless(tolerated: readonly string[], statement: string): Promise<boolean> {
    const error = await this.#session.attempt(statement);
    if (error !== null && !tolerated.includes(errorCode(error) ?? "")) throw error;
    return error === null;
  }
}

function listOf(names: Iterable<string>): string {
  const all = [...names].map(readable);
  const rest = all.length - LISTED_MAX;
  return all.slice(0, LISTED_MAX).join(", ") + (rest > 0 ? ` and ${rest} more` : "");
}

function quotedWordsOf(statement: string): string {
  return readable(QUOTED_WORDS.exec(statement)?.[0] ?? "").trim();
}

function describeFailure(
  error: unknown,
  current: { readonly statement: Statement; readonly step: Step } | null,
  { isOriginal }: OpenScript,
): string {
  const { text = "", line = 0 } = current?.statement ?? {};
  const [, row] = /^COPY .*?, line (\d+)/.exec((error as { readonly where?: string }).where ?? "") ?? [];
  const where = `${isOriginal ? ` in line ${line}` : ""}${row === undefined ? "" : ` at row ${row}`}`;
  const remedy =
    current?.step.type === "setting"
      ? `set it for the whole server instead, with \`--option ${current.step.name}=VALUE\``
      : REMEDIES[errorCode(error) ?? ""];
  return `\`${quotedWordsOf(text)}\`${where} failed: ${errorMessage(error).slice(0, 300)}${remedy === undefined ? "" : `; ${remedy}`}`;
}
