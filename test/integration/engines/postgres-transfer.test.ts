import { execFile } from "node:child_process";
import { mkdtemp, mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { promisify } from "node:util";

import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";

import type { SqlImport } from "#agent/databases/engines/import-interface.ts";
import { findInstallations } from "#agent/databases/engines/postgres/installations.ts";
import { exportDump } from "#agent/databases/engines/postgres/transfer/export-dump.ts";
import { importDump } from "#agent/databases/engines/postgres/transfer/import-dump.ts";
import { POSTGRES_OPTIONS } from "#shared/model/postgres-options.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import type { PostgresReplica } from "./postgres-fixture.ts";
import { PostgresSet } from "./postgres-set-fixture.ts";

// Tests that real dumps load into a real server, whole or not at all.

const [installation] = await findInstallations();

const SCHEMA = String.raw`
  CREATE EXTENSION citext;
  CREATE SCHEMA app;
  CREATE TABLE app."odd; name" (id serial PRIMARY KEY, note text, mail citext);
  INSERT INTO app."odd; name" (note) VALUES ('Grüße €'), (E'a\r\n\\.\nGRANT x;'), ('\.'), (NULL);
  GRANT SELECT ON app."odd; name" TO pg_monitor;
  CREATE FUNCTION app.f() RETURNS text LANGUAGE sql AS $$ SELECT 'a;
\! b' $$;
  CREATE FUNCTION app.g() RETURNS int BEGIN ATOMIC SELECT 1; SELECT CASE WHEN true THEN 2 END; END;
  SELECT lo_from_bytea(4242, 'large')`;
const CONTENT = `SELECT array_agg(note ORDER BY id) AS notes, app.f(), app.g(), lo_get(4242),
  (SELECT last_value FROM app."odd; name_id_seq") FROM app."odd; name"`;

describe.skipIf(installation === undefined)("PostgreSQL's dumps", () => {
  const stack = new AsyncDisposableStack();
  let [source, target] = [] as unknown as readonly [PostgresReplica, PostgresReplica];
  let directory = "";
  let job = 0;

  beforeAll(async () => {
    directory = stack.use(await mkdtempDisposable(join(tmpdir(), "muster-dumps-"))).path;
    const form = (cfg = {}) => stack.use(new PostgresSet(cfg)).form(1);
    [[source], [target]] = await Promise.all([form(), form({ [POSTGRES_OPTIONS.extensions]: "pg_prewarm" })]);
    await query(source, SCHEMA);
  });
  beforeEach(async () => {
    await query(
      target,
      "DROP SCHEMA IF EXISTS app CASCADE; DROP TABLE IF EXISTS entries, t; SELECT lo_unlink(oid) FROM pg_largeobject_metadata",
    );
  });
  afterAll(() => stack.disposeAsync());

  const urlOf = ({ self }: PostgresReplica, password: string = APPLICATION.password): string =>
    `postgresql://${APPLICATION.name}:${encodeURIComponent(password)}@${self.address}/${APPLICATION.name}`;
  const tool = async (name: string, ...args: string[]): Promise<Buffer> =>
    (await promisify(execFile)(join(installation?.directory ?? "", name), args, { encoding: "buffer" }))
      .stdout;
  const dump = (...flags: string[]) => tool("pg_dump", ...flags, urlOf(source));
  const text = async () => (await dump()).toString();
  const tables = async () => (await query(target, "SELECT relname FROM pg_stat_user_tables")).length;

  async function load(from: Buffer | string | SqlImport["source"], options: Partial<SqlImport> = {}) {
    // An odd size splits characters and line ends.
    async function* pieces(bytes: Buffer): AsyncGenerator<Buffer> {
      for (let at = 0; at < bytes.length; at += 7) yield bytes.subarray(at, at + 7);
    }
    await importDump({
      job: (job += 1),
      source:
        typeof from === "string" || Buffer.isBuffer(from) ? { content: pieces(Buffer.from(from)) } : from,
      target: { address: target.self.address, login: APPLICATION, requiresTls: false },
      scratch: await mkdtemp(join(directory, "scratch-")),
      signal: AbortSignal.timeout(60_000),
      appendLog: () => {},
      ...options,
    });
  }
  const server = (password?: string) => ({
    url: urlOf(source, password),
    address: "127.0.0.1",
    authority: undefined,
  });

  test.each<readonly [string, () => Promise<Parameters<typeof load>[0]>]>([
    ["the custom format", () => dump("--format=custom")],
    ["the tar format", () => dump("--format=tar")],
    ["SQL with other owners", async () => (await text()).replaceAll(/OWNER TO .*;/g, "OWNER TO stranger;")],
    ["SQL that recreates its database", () => dump("--create", "--clean", "--inserts")],
    ["SQL that drops its objects", () => dump("--clean")],
    ["SQL in a code page", () => dump("--encoding=WIN1252")],
    ["SQL with a byte-order mark", async () => `\uFEFF${await text()}`],
    ["SQL from Windows", async () => (await text()).replaceAll("\n", "\r\n")],
    [
      "SQL from PowerShell",
      async () => Buffer.from(`\uFEFF${await text()}`.replaceAll("\n", "\r\n"), "utf16le"),
    ],
    ["a running server", async () => server()],
  ])("%s gives the same data, with statistics and without grants", async (_, from) => {
    await load(await from());
    expect(await query(target, CONTENT)).toEqual(await query(source, CONTENT));
    expect(await query(target, "SELECT reltuples, relacl FROM pg_class WHERE relname = 'odd; name'")).toEqual(
      [{ reltuples: 4, relacl: null }],
    );
  });

  test.each([
    ["a psql command", "\\connect postgres muster:admin\n", "line 2 has the psql command \\connect"],
    ["a superuser's statement", "ALTER ROLE CURRENT_USER SUPERUSER;", "is no superuser"],
    [
      "a bad row",
      "COMMIT;\nCOPY t FROM stdin;\n1\nx\n\\.\n",
      "`COPY t FROM stdin;` in line 3 at row 2 failed",
    ],
    ["a hidden COPY", "COPY t FROM/**/stdin;", "the dump has no rows for it"],
    [
      "extensions that only a superuser creates",
      "CREATE EXTENSION file_fdw; CREATE EXTENSION pg_prewarm; CREATE EXTENSION absent; SELECT absent();",
      "`--extensions file_fdw,absent`",
    ],
  ])("a script with %s is refused, and leaves nothing", async (_, rest, reason) => {
    await expect(load(`CREATE TABLE t (a int);\n${rest}`)).rejects.toThrow(reason);
    expect(await tables()).toBe(0);
  });

  test("a dump that is cut between statements or in an archive leaves nothing", async () => {
    const [script, archive] = [await text(), await dump("--format=custom")];
    await expect(load(script.slice(0, script.indexOf("\nCOPY")))).rejects.toThrow("incomplete");
    await expect(load(archive.subarray(0, -40))).rejects.toThrow("incomplete");
    expect(await tables()).toBe(0);
  });

  test("a wrong password is named as the cause, but not shown", async () => {
    await expect(load(server("not-this-one"))).rejects.toThrow(
      /^(?!.*not-this-one).*password authentication/,
    );
  });

  test("a canceled import ends its statement, and the next one runs", async () => {
    const cancel = new AbortController();
    const loading = load("CREATE TABLE t (a int); SELECT pg_sleep(600);", { signal: cancel.signal });
    const sleeping = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    await expect.poll(() => query(target, sleeping), { timeout: 30_000 }).toHaveLength(1);
    cancel.abort();
    await expect(loading).rejects.toThrow("pg_sleep");
    await load("CREATE TABLE t (b int);");
  });

  test("a job that runs again finds its import, and another job is refused", async () => {
    const script = "CREATE TABLE IF NOT EXISTS t (a int); INSERT INTO t VALUES (1);";
    await load(script, { job: 1000 });
    await load(script, { job: 1000 });
    await expect(load(script)).rejects.toThrow("the database has tables");
    expect(await query(target, "SELECT a FROM t")).toEqual([{ a: 1 }]);
  });

  test("stock pg_restore loads an export in parallel, with the rows that row-level security hides", async () => {
    const security = (verb: string) => `ALTER TABLE entries ${verb} ROW LEVEL SECURITY;`;
    await query(source, security("ENABLE") + security("FORCE"));
    const save = (login = APPLICATION.name) =>
      buffer(
        exportDump(
          { workDir: source.workDir, login: { name: login, password: "" } },
          AbortSignal.timeout(60_000),
        ),
      );
    const file = join(directory, "export.dump");
    await writeFile(file, await save());
    await query(source, security("DISABLE") + security("NO FORCE"));
    await tool("pg_restore", "--jobs=2", "--no-owner", "--exit-on-error", `--dbname=${urlOf(target)}`, file);
    await query(target, security("NO FORCE"));
    expect(await query(target, CONTENT)).toEqual(await query(source, CONTENT));
    expect(await target.read("formed")).toBe("yes");
    await expect(save("absent")).rejects.toThrow('database "absent" does not exist');
  });
});

async function query(replica: PostgresReplica, text: string): Promise<unknown[]> {
  await using session = await replica.connect();
  return (await session.client.query(text)).rows;
}
