import type { ScriptFormat } from "#shared/databases/engines/postgres/transfer/dump-format.ts";
import {
  extensionCreatedBy,
  ScriptReview,
} from "#shared/databases/engines/postgres/transfer/script-review.ts";
import {
  isCopyFromScript,
  ScriptScanner,
  type ScriptPart,
} from "#shared/databases/engines/postgres/transfer/script-scanner.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import type { LoadSession } from "./load-session.ts";

/** Enough to show which object a statement is about. Its later words can be data or a password. */
const QUOTED_WORDS = /^[^\n(']{0,80}/;
const DUPLICATE_OBJECT = new Set(["42710", "42P06"]);
/** Remedies by SQLSTATE. */
const REMEDIES: Readonly<Record<string, string>> = {
  "42501": "the application's login, which loads the dump, is no superuser; remove this object from the dump",
  "53200": "if the dump has thousands of tables, add `--option max_locks_per_transaction=1024`",
  "22021": "the file is not in the encoding that its `SET client_encoding` states",
};

export interface Script {
  readonly format: ScriptFormat;
  readonly content: AsyncIterable<Buffer>;
  /** Whether the operator has this text, so that line numbers help. */
  readonly isOriginal: boolean;
}

type Statement = Extract<ScriptPart, { type: "statement" }>;

/** Runs a script in the session's open transaction. Returns what it has omitted. */
export async function runScript(
  session: LoadSession,
  script: Script,
  major: number,
): Promise<readonly string[]> {
  const review = new ScriptReview(major, script.format.mark !== null);
  const missing = new Map<string, string>();
  const runStatement = async (text: string): Promise<void> => {
    const extension = extensionCreatedBy(text);
    if (extension !== undefined)
      return runUnlessExisting(session, text).catch((error: unknown) => {
        missing.set(extension, errorMessage(error));
      });
    if (isCopyFromScript(text)) return session.announceRows(text);
    // An extension that muster has created may have brought the schema.
    return /^CREATE\s+SCHEMA\s/i.test(text) ? runUnlessExisting(session, text) : session.run(text);
  };
  let current: Statement | null = null;
  const explain = (error: unknown): never => {
    throw new Error(describeFailure(error, current, script), { cause: error });
  };
  for await (const parts of partsOf(script))
    for (const part of parts) {
      if (part.type === "rows") await session.sendRows(part.text).catch(explain);
      else if (part.type === "endOfRows") await session.endRows().catch(explain);
      else if (review.admits(part) && part.type === "statement") {
        // pg_dump puts all extensions together, so the next statement finds them all tried.
        if (extensionCreatedBy(part.text) === undefined) requireNone(missing);
        current = part;
        await runStatement(part.text).catch(explain);
      }
    }
  requireNone(missing);
  return review.end();
}

async function* partsOf({ format, content }: Script): AsyncGenerator<readonly ScriptPart[]> {
  const scanner = new ScriptScanner();
  const decoder = format.mark === null ? null : new TextDecoder(format.mark, { fatal: true });
  let held = "";
  for await (const chunk of content) {
    const bytes = decoder === null ? chunk : Buffer.from(decoder.decode(chunk, { stream: true }));
    const text = held + bytes.toString("latin1");
    if (text.includes("\0"))
      throw new Error("the file is damaged: it has a zero byte, which SQL cannot have");
    held = format.hasWindowsLines && text.endsWith("\r") ? "\r" : "";
    yield scanner.push(
      format.hasWindowsLines ? text.slice(0, text.length - held.length).replaceAll("\r\n", "\n") : text,
    );
  }
  yield scanner.end();
}

/** The transaction stays usable after a failure. */
async function runUnlessExisting(session: LoadSession, statement: string): Promise<void> {
  await session.run("SAVEPOINT attempt");
  await session.run(`${statement} RELEASE attempt`).catch(async (error: unknown) => {
    await session.run("ROLLBACK TO attempt; RELEASE attempt");
    if (!DUPLICATE_OBJECT.has(errorCode(error) ?? "")) throw error;
  });
}

/** PostgreSQL lets a database's owner create only the extensions that it trusts. */
function requireNone(missing: ReadonlyMap<string, string>): void {
  if (missing.size === 0) return;
  const names = [...missing.keys()];
  throw new Error(
    `it needs extensions that the application's login cannot create (${[...missing.values()].join("; ")}); install them on the hosts, and add \`--extensions ${names.join(",")}\``,
  );
}

function describeFailure(error: unknown, statement: Statement | null, { isOriginal }: Script): string {
  const { text = "", line = 0 } = statement ?? {};
  const words = Buffer.from(QUOTED_WORDS.exec(text)?.[0] ?? "", "latin1")
    .toString()
    .trim();
  const [, row] = /^COPY .*?, line (\d+)/.exec((error as { readonly where?: string }).where ?? "") ?? [];
  const where = `${isOriginal ? ` in line ${line}` : ""}${row === undefined ? "" : ` at row ${row}`}`;
  const remedy = REMEDIES[errorCode(error) ?? ""];
  return `\`${words}\`${where} failed: ${errorMessage(error).slice(0, 300)}${remedy === undefined ? "" : `; ${remedy}`}`;
}
