import { execFile } from "node:child_process";
import { mkdtemp, mkdtempDisposable, readFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from "vitest";

import type { SqlImport, SqlTransfer } from "#agent/databases/engines/import-interface.ts";
import { findInstallations } from "#agent/databases/engines/postgres/installations.ts";
import { exportDump } from "#agent/databases/engines/postgres/transfer/export-dump.ts";
import { importDump } from "#agent/databases/engines/postgres/transfer/import-dump.ts";
import { localSessions } from "#agent/databases/engines/postgres/open-session.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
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
/** As on a server with a superuser. Its function shows only the rows that its own owner may see. */
const FOREIGN_SCHEMA = `
  SET search_path = public;
  CREATE ROLE guest; GRANT guest TO shop;
  ALTER DATABASE old SET DateStyle = 'German, DMY';
  REVOKE CONNECT ON DATABASE old FROM PUBLIC;
  CREATE TABLE people (name text PRIMARY KEY); ALTER TABLE people OWNER TO shop;
  INSERT INTO people VALUES ('z'), ('ä'), ('B'), ('a');
  ALTER TABLE people ENABLE ROW LEVEL SECURITY; GRANT SELECT ON people TO guest;
  CREATE POLICY few ON people TO guest USING (name = 'a');
  CREATE FUNCTION visible() RETURNS int SECURITY DEFINER RETURN (SELECT count(*) FROM people);
  ALTER FUNCTION visible OWNER TO guest; REVOKE ALL ON FUNCTION visible FROM PUBLIC;
  ALTER DEFAULT PRIVILEGES FOR ROLE shop GRANT SELECT ON TABLES TO guest`;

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

  const log: string[] = [];
  const transferAt = async ({ self, workDir }: PostgresReplica, cfg = {}): Promise<SqlTransfer> => ({
    clock: new SystemClock(),
    target: { address: self.address, workDir, cfg, login: APPLICATION, requiresTls: false },
    scratch: await mkdtemp(join(directory, "scratch-")),
    signal: AbortSignal.timeout(60_000),
    appendLog: (line) => log.push(line),
  });
  /** Starts a server without tables. */
  async function startEmpty(cfg = {}): Promise<PostgresReplica> {
    const [one] = await servers.use(new PostgresSet(cfg)).form(1);
    await query(one, "DROP TABLE entries");
    return one;
  }
  let servers: AsyncDisposableStack;
  beforeEach(() => void ([servers, log.length] = [new AsyncDisposableStack(), 0]));
  afterEach(() => servers.disposeAsync());

  async function load(from: Buffer | string | SqlImport["source"], options: Partial<SqlImport> = {}) {
    // An odd size splits characters and line ends.
    async function* pieces(bytes: Buffer): AsyncGenerator<Buffer> {
      for (let at = 0; at < bytes.length; at += 7) yield bytes.subarray(at, at + 7);
    }
    await importDump({
      job: (job += 1),
      source:
        typeof from === "string" || Buffer.isBuffer(from) ? { content: pieces(Buffer.from(from)) } : from,
      ...(await transferAt(target)),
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
  ])("%s gives the same data, with statistics and grants", async (_, from) => {
    await load(await from());
    expect(await query(target, CONTENT)).toEqual(await query(source, CONTENT));
    expect(
      await query(
        target,
        "SELECT reltuples, has_table_privilege('pg_monitor', oid, 'SELECT') AS granted FROM pg_class WHERE relname = 'odd; name'",
      ),
    ).toEqual([{ reltuples: 4, granted: true }]);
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
    const file = await exportDump(await transferAt(source));
    await query(source, security("DISABLE") + security("NO FORCE"));
    await tool("pg_restore", "--jobs=2", "--no-owner", "--exit-on-error", `--dbname=${urlOf(target)}`, file);
    await query(target, security("NO FORCE"));
    expect(await query(target, CONTENT)).toEqual(await query(source, CONTENT));
    expect(await target.read("formed")).toBe("yes");
    const absent = await transferAt(source);
    await expect(
      exportDump({ ...absent, target: { ...absent.target, login: { name: "absent", password: "" } } }),
    ).rejects.toThrow('database "absent" does not exist');
  });

  test.each(["an archive", "a running server"])("%s of other owners gives the same results", async (kind) => {
    const [old, fresh] = await Promise.all([startEmpty({ timezone: "Asia/Tokyo" }), startEmpty()]);
    const open = localSessions(new SystemClock(), old);
    using admin = await open("postgres");
    await admin.query(
      "CREATE DATABASE old OWNER shop TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'sv-SE'",
    );
    using inside = await open("old");
    await inside.query(FOREIGN_SCHEMA);
    const url = urlOf(old).replace(/shop$/, "old");
    const from = kind === "an archive" ? await tool("pg_dump", "-Fc", url) : { ...server(), url };
    await load(from, await transferAt(fresh));
    await using session = await fresh.connect();
    const first = async (sql: string) =>
      (await session.client.query({ text: sql, rowMode: "array" })).rows[0];
    expect(
      await first("SELECT string_agg(name, '' ORDER BY name), current_setting('DateStyle') FROM people"),
    ).toEqual(["aBzä", "German, DMY"]);
    // No file has the server's own parameters.
    expect(await first("SHOW timezone")).toEqual([kind === "an archive" ? "UTC" : "Asia/Tokyo"]);
    expect(
      await first("SELECT visible(), has_function_privilege('pg_monitor', 'visible()', 'EXECUTE')"),
    ).toEqual([1, false]);
    expect(await first("SELECT has_schema_privilege('guest', 'public', 'CREATE')")).toEqual([false]);
    await first("CREATE TABLE later ()");
    expect(await first("SELECT has_table_privilege('guest', 'later', 'SELECT')")).toEqual([true]);
    expect(log.join()).toContain("row-level security applies to it only after SET ROLE");
    if (kind !== "an archive") expect(log.join()).toContain("the copy lacks shop");
  });

  test("a script with \\c, roles, a host's collation and an extension in another schema is loaded", async () => {
    const fresh = await startEmpty({ [POSTGRES_OPTIONS.extensions]: "uuid-ossp" });
    const script = String.raw`CREATE USER app PASSWORD 'x'; CREATE DATABASE app LOCALE 'de_DE.utf8';
      \c app
      CREATE SCHEMA heroku_ext; CREATE EXTENSION IF NOT EXISTS "uuid-ossp" WITH SCHEMA heroku_ext;
      CREATE TABLE t (id uuid DEFAULT heroku_ext.uuid_generate_v4(), a text COLLATE pg_catalog."sv_FI.utf8");
      INSERT INTO t (a) VALUES ('ä'), ('z'); CREATE POLICY p ON t TO some_role USING (true);
      REVOKE ALL ON FUNCTION pg_catalog.pg_sleep(float8) FROM PUBLIC;`;
    const state = "SELECT 'a' < 'B' AS sorts, to_regproc('public.uuid_generate_v4') IS NULL AS moved";
    await expect(load(`${script} SELECT 1 / 0;`, await transferAt(fresh))).rejects.toThrow(
      "division by zero",
    );
    expect(await query(fresh, state)).toEqual([{ sorts: false, moved: false }]);
    await load(script, await transferAt(fresh));
    expect(await query(fresh, state)).toEqual([{ sorts: true, moved: true }]);
    expect(await query(fresh, "SELECT min(a) FROM t")).toEqual([{ min: "z" }]);
    expect(log.join()).toContain("omitted 1 of the dump's privileges");
  });

  test.each([
    [
      "CREATE DATABASE a LOCALE 'English_United States.1252';",
      { [POSTGRES_OPTIONS.locale]: "C.UTF-8" },
      "`--locale`",
    ],
    ["ALTER DATABASE a SET app.secret TO 'hidden';", { "app.secret": "x" }, "`--option app.secret=VALUE`"],
  ])("%s is refused with a remedy that works", async (script, cfg, remedy) => {
    await expect(load(script)).rejects.toThrow(remedy);
    await load(script, await transferAt(target, cfg));
  });

  test("an export has the further databases and the roles, and its import loads all or none", async () => {
    const [old, fresh] = await Promise.all([
      startEmpty({ [POSTGRES_OPTIONS.locale]: "en_US.UTF-8" }),
      startEmpty(),
    ]);
    const name = `größe "1"`;
    await query(old, `CREATE DATABASE "größe ""1""" TEMPLATE template0 LOCALE 'C'`);
    await query(
      old,
      `SELECT muster_create_role(name) FROM unnest('{grüppe,member,unused}'::name[]) name; GRANT grüppe TO member;
       CREATE TABLE t (); GRANT SELECT ON t TO grüppe; CREATE FUNCTION f() RETURNS int RETURN 1; REVOKE ALL ON FUNCTION f FROM PUBLIC`,
    );
    {
      using further = await localSessions(new SystemClock(), old)(name);
      await further.query("SET ROLE shop; CREATE TABLE public.jobs AS SELECT 7 AS a");
    }
    const file = await readFile(await exportDump(await transferAt(old)));
    const databases = async () =>
      (await query(fresh, "SELECT FROM pg_database WHERE datname ~ '^gr'")).length;
    await query(fresh, "CREATE VIEW t AS SELECT");
    await expect(load(file, await transferAt(fresh))).rejects.toThrow("already exists");
    expect(await databases()).toBe(0);
    await query(fresh, "DROP VIEW t");
    await load(file, await transferAt(fresh));
    expect(
      await query(
        fresh,
        `SELECT 'a' < 'B' AS sorts, has_table_privilege('member', 't', 'SELECT') AS reads, has_function_privilege('unused', 'f()', 'EXECUTE') AS calls`,
      ),
    ).toEqual([{ sorts: true, reads: true, calls: false }]);
    using further = await localSessions(new SystemClock(), fresh)(name);
    expect(await further.query("SELECT a, 'a' < 'B' AS sorts FROM public.jobs")).toEqual([
      { a: 7, sorts: false },
    ]);
  });
});

async function query(replica: PostgresReplica, text: string): Promise<unknown[]> {
  await using session = await replica.connect();
  return (await session.client.query(text)).rows;
}
