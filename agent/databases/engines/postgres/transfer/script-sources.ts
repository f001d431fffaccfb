// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { getCACertificates } from "node:tls";

import { Value } from "typebox/value";

import type { ServerToCopy, SqlImport } from "#agent/databases/engines/import-interface.ts";
import { errorIn } from "#agent/databases/engines/postgres/guard/programs.ts";
import { findInstallations, installationOf } from "#agent/databases/engines/postgres/installations.ts";
import { runInSandbox } from "#agent/host/supervision/sandbox.ts";
import { CHUNK_BYTES } from "#agent/lib/files/read-chunks.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { dumpFormatOf, HEAD_BYTES } from "#shared/databases/engines/postgres/transfer/dump-format.ts";
import { whyTooNew } from "#shared/databases/engines/postgres/transfer/script-review.ts";
import {
  EXPORT_FACTS,
  furtherArchiveOf,
  MAIN_ARCHIVE,
  RESULT_SETTINGS,
  scriptOfFacts,
  ServerFacts,
} from "#shared/databases/engines/postgres/transfer/server-facts.ts";
import {
  parseServerUrl,
  sourceConnectionOf,
  trustsHostCas,
} from "#shared/databases/engines/postgres/transfer/source-url.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { warningLine } from "#shared/lib/log-warnings.ts";
import type { Script } from "./script-parts.ts";

// Turns every source into SQL. pg_restore and pg_dump parse what a stranger may have made, so they run in a sandbox,
// which reaches no replica's socket.

const [ARCHIVE, EXPORT, FACTS] = ["archive", "export.tar", "facts.json"];
const [PASSWORD, AUTHORITIES] = ["password", "authorities.pem"];
const MAIN_SCRIPT = "main.sql";
/** Only `--create` yields the database's locale and settings. */
const OUTPUT_FLAGS = ["--create", "--no-tablespaces"];
/** Arguments are visible to every user of the host, and a process's environment is not. */
const WITH_PASSWORD = ["sh", "-c", `PGPASSWORD=$(cat ${PASSWORD}) HOME=$PWD exec "$@"`, "sh"];
const FACTS_BYTES_MAX = 16 * 2 ** 20;

/** `ServerFacts` as the source's login sees them. Its roles are those that the dump names, so it lists none. */
const SOURCE_FACTS = `
  WITH RECURSIVE used (id) AS (
    SELECT refobjid FROM pg_shdepend JOIN pg_database d ON d.oid = dbid WHERE datname = current_database()
    UNION SELECT member FROM pg_auth_members JOIN used ON id = roleid JOIN pg_roles r ON r.oid = roleid
      WHERE NOT rolcanlogin AND rolname !~ '^(pg_|muster:)'
  )
  SELECT json_build_object('roles', '[]'::json,
    'memberships', (SELECT coalesce(json_agg(json_build_object('role', r.rolname, 'member', m.rolname)), '[]')
      FROM pg_auth_members JOIN used ON id = roleid JOIN pg_roles r ON r.oid = roleid JOIN pg_roles m ON m.oid = member
      WHERE NOT r.rolcanlogin AND NOT m.rolsuper AND pg_has_role(member, roleid, 'USAGE')
        AND r.rolname !~ '^(pg_|muster:)' AND m.rolname !~ '^(pg_|muster:)'),
    'settings', (SELECT json_object_agg(name, setting) FROM pg_settings
      WHERE name IN (${RESULT_SETTINGS.map((name) => `'${name}'`).join()})),
    'databases', ARRAY(SELECT datname FROM pg_database
      WHERE pg_get_userbyid(datdba) = current_user AND datname NOT IN (current_database(), 'postgres') AND NOT datistemplate))`;

type Workplace = Pick<SqlImport, "scratch" | "signal" | "appendLog">;

export interface Scripts {
  readonly main: Script;
  /** By the name of the database. Each is produced when it is needed, and removed once it is read. */
  readonly further: ReadonlyMap<string, () => Promise<Script>>;
}

export async function scriptsOfFile(file: AsyncIterable<Buffer>, workplace: Workplace): Promise<Scripts> {
  const { head, content } = await withHead(file);
  const format = dumpFormatOf(head);
  if (format.type === "unusable") throw new Error(format.reason);
  if (format.type === "script") return { main: { format, content, isOriginal: true }, further: new Map() };
  const { scratch: cwd, signal } = workplace;
  await writeFile(join(cwd, format.type === "export" ? EXPORT : ARCHIVE), content, { flag: "wx", signal });
  if (format.type === "export") return scriptsOfExport(workplace);
  await convertArchive(format.format, MAIN_SCRIPT, workplace);
  return { main: generatedScript(cwd, MAIN_SCRIPT), further: new Map() };
}

async function scriptsOfExport(workplace: Workplace): Promise<Scripts> {
  const { scratch: cwd, signal } = workplace;
  // tar only prints a member, so it creates no file that the export names.
  const extract = async (member: string, to: string): Promise<void> => {
    const command = ["sh", "-c", `tar -xOf ${EXPORT} "$1" >"$2"`, "sh", member, to];
    if (!(await runInSandbox(command, { cwd, signal })).succeeded)
      throw new Error(`the file is incomplete or damaged: it lacks ${member}`);
  };
  const convert = async (member: string, script: string): Promise<void> => {
    await extract(member, ARCHIVE);
    await convertArchive("custom", script, workplace);
  };
  await extract(EXPORT_FACTS, FACTS);
  const facts = await readFacts(cwd);
  await convert(MAIN_ARCHIVE, MAIN_SCRIPT);
  const further = facts.databases.map((name, index) => {
    const produce = async (): Promise<Script> => {
      await convert(furtherArchiveOf(index), `${index}.sql`);
      return generatedScript(cwd, `${index}.sql`);
    };
    return [name, produce] as const;
  });
  return { main: generatedScript(cwd, MAIN_SCRIPT, facts), further: new Map(further) };
}

async function convertArchive(
  format: string,
  script: string,
  { scratch: cwd, signal }: Workplace,
): Promise<void> {
  // Only the newest pg_restore reads the archives of every pg_dump.
  const [newest = await installationOf(null)] = (await findInstallations()).toSorted(
    (a, b) => b.major - a.major,
  );
  const command = [
    join(newest.directory, "pg_restore"),
    `--format=${format}`,
    ...OUTPUT_FLAGS,
    `--file=${script}`,
    ARCHIVE,
  ];
  const { succeeded, output } = await runInSandbox(command, { cwd, signal });
  if (output.includes("unsupported version"))
    throw new Error(
      `it is from a newer pg_dump than this host's PostgreSQL ${newest.major} can read; install that version on the hosts, or dump as plain SQL`,
    );
  if (!succeeded) throw new Error(`the file is incomplete or damaged (pg_restore: ${errorIn(output)})`);
  await rm(join(cwd, ARCHIVE), { force: true });
}

/** pg_dump reads in one snapshot, so the copy is consistent. */
export async function scriptsOfServer(
  { url, address, authority }: ServerToCopy,
  major: number,
  { scratch: cwd, signal, appendLog }: Workplace,
): Promise<Scripts> {
  const server = parseServerUrl(url);
  const hostAuthorities = trustsHostCas(server)
    ? [...getCACertificates(), ...getCACertificates("system")]
    : [];
  const authorities = [...hostAuthorities, authority ?? ""];
  await writeFile(join(cwd, AUTHORITIES), authorities.join("\n"), { flag: "wx" });
  await writeFile(join(cwd, PASSWORD), server.password, { flag: "wx", mode: 0o600 });
  const { directory } = await installationOf(major);
  const connection = sourceConnectionOf(server, { address, authorities: AUTHORITIES });
  const run = async (program: string, ...flags: string[]): Promise<void> => {
    const command = [
      ...WITH_PASSWORD,
      join(directory, program),
      "--no-password",
      `--dbname=${connection}`,
      ...flags,
    ];
    const { succeeded, output } = await runInSandbox(command, { cwd, signal, hasNetwork: true });
    if (succeeded) return;
    const [, version = 0] = /server version: (\d+)/.exec(output) ?? [];
    throw new Error(whyTooNew(Number(version), major) ?? `${program} failed: ${errorIn(output)}`);
  };
  try {
    await run(
      "pg_dump",
      ...OUTPUT_FLAGS,
      `--file=${MAIN_SCRIPT}`,
      "--no-sync",
      "--no-subscriptions",
      "--lock-wait-timeout=60s",
    );
    const commands = ["SET client_encoding = 'UTF8'", SOURCE_FACTS.replaceAll(/\s+/g, " ")];
    await run("psql", "-XqAt", `--output=${FACTS}`, ...commands.map((one) => `--command=${one}`));
  } finally {
    await rm(join(cwd, PASSWORD), { force: true });
  }
  const facts = await readFacts(cwd);
  if (facts.databases.length > 0)
    appendLog(
      warningLine(
        `a URL names one database, so the copy lacks ${formatNameList(facts.databases)}, which its login owns too`,
      ),
    );
  return { main: generatedScript(cwd, MAIN_SCRIPT, facts), further: new Map() };
}

async function readFacts(directory: string): Promise<ServerFacts> {
  await using file = await new WorkloadPath(directory).below(FACTS).open();
  const isSmall = (await file.stat()).size <= FACTS_BYTES_MAX;
  const facts = isSmall ? tryParseJson(await file.readFile("utf8")) : null;
  if (!Value.Check(ServerFacts, facts)) throw new Error("its list of roles and databases is damaged");
  return facts;
}

function generatedScript(directory: string, name: string, facts?: ServerFacts): Script {
  async function* read(): AsyncGenerator<Buffer> {
    await using file = await new WorkloadPath(directory).below(name).open();
    await rm(join(directory, name));
    yield* file.createReadStream({ highWaterMark: CHUNK_BYTES, autoClose: false });
    if (facts !== undefined) yield Buffer.from(scriptOfFacts(facts));
  }
  return {
    format: { type: "script", mark: null, hasWindowsLines: false },
    content: read(),
    isOriginal: false,
  };
}

/** Returns the first bytes of a file, and its whole content. */
async function withHead(file: AsyncIterable<Buffer>) {
  const chunks = file[Symbol.asyncIterator]();
  let head = Buffer.alloc(0);
  while (head.length < HEAD_BYTES) {
    const next = await chunks.next();
    if (next.done === true) break;
    head = Buffer.concat([head, next.value]);
  }
  async function* content(): AsyncGenerator<Buffer> {
    yield head;
    yield* { [Symbol.asyncIterator]: () => chunks };
  }
  return { head, content: content() };
}
