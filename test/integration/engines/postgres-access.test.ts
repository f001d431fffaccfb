import { readFile } from "node:fs/promises";
import { join } from "node:path";
import type { TLSSocket } from "node:tls";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import type { DesiredEngineState, Login } from "#agent/databases/engines/engine-interface.ts";
import { storedTlsFiles } from "#agent/databases/engines/postgres/cluster-tls.ts";
import { localSessions } from "#agent/databases/engines/postgres/open-session.ts";
import { updateExtensions } from "#agent/databases/engines/postgres/update-extensions.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { consolePasswordOf } from "#agent/lib/console-password.ts";
import type { RoleLogin } from "#shared/databases/desired-state.ts";
import { epochMs } from "#shared/lib/time.ts";
import { LoginRole } from "#shared/model/database-logins.ts";
import { POSTGRES_OPTIONS } from "#shared/model/postgres-options.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { intermediateCa } from "./intermediate-ca.ts";
import { connectToPostgres, PostgresReplica } from "./postgres-fixture.ts";
import { LONG, PostgresSet, untilRead } from "./postgres-set-fixture.ts";

// The logins and the TLS of real PostgreSQL servers.

const REPLICATION = { name: "copier", password: "kept-by-the-copier" };
const DENIED = /permission denied|must (?:be|have)/;
const loginOf = (role: LoginRole, name: string = role): RoleLogin => ({ name, role, password: `of ${name}` });

let stack: AsyncDisposableStack;
beforeEach(() => void (stack = new AsyncDisposableStack()));
afterEach(() => stack.disposeAsync());

/** Opens a session, and returns a function that resolves with the first value of a query. */
async function sessionAt(one: PostgresReplica, login: Login = APPLICATION, database = APPLICATION.name) {
  const { client } = stack.use(await one.connect(login, database));
  return async (text: string): Promise<unknown> =>
    (await client.query({ text, rowMode: "array" })).rows?.[0]?.[0];
}

async function startAlone(initial: Partial<DesiredEngineState> = {}) {
  const one = stack.use(await PostgresReplica.start());
  const configure = (more: Partial<DesiredEngineState> = {}) =>
    one.engine.configure({
      user: APPLICATION,
      replUser: REPLICATION,
      cfg: {},
      replicaSet: null,
      ...initial,
      ...more,
    });
  await configure();
  return { one, configure, owner: await sessionAt(one) };
}

describe("logins", () => {
  test("each role has its powers, over present and future objects, and none sees a password's hash", async () => {
    const cfg = {
      shared_preload_libraries: "pg_stat_statements",
      [POSTGRES_OPTIONS.extensions]: "pg_stat_statements",
    };
    const { one, configure, owner } = await startAlone({ cfg });
    await owner(`CREATE SCHEMA "a b"; CREATE TABLE "a b".old AS SELECT 1`);
    const logins = LoginRole.enum.map((role) => loginOf(role));
    await configure({ logins });
    expect(await configure({ logins })).toEqual([]);
    const [admin, writer, reader, monitor] = [
      await sessionAt(one, loginOf("admin")),
      await sessionAt(one, loginOf("read-write")),
      await sessionAt(one, loginOf("read-only")),
      await sessionAt(one, loginOf("monitoring")),
    ];
    await writer("CREATE SCHEMA later; CREATE TABLE later.new AS SELECT 2");
    await admin("CREATE TABLE third AS SELECT 3");
    await owner("ALTER TABLE later.new ADD b int; ALTER TABLE third ADD b int");
    expect(await reader(`SELECT count(*)::int FROM "a b".old, later.new, third`)).toBe(1);
    for (const change of ["DELETE FROM third", "CREATE TABLE mine ()", "SET ROLE shop"])
      for (const other of [reader, monitor]) await expect(other(change)).rejects.toThrow(DENIED);
    await expect(monitor("TABLE third")).rejects.toThrow(DENIED);
    expect(await monitor("SELECT count(query)::int FROM pg_stat_activity WHERE query ~ '^ALTER TABLE'")).toBe(
      1,
    );
    expect(await monitor("SELECT count(*)::int FROM pg_stat_statements WHERE query ~ 'SCRAM-SHA'")).toBe(0);
    await admin("SET ROLE NONE");
    for (const any of [owner, admin, writer, reader, monitor])
      for (const query of [
        "TABLE pg_authid",
        "SELECT pg_read_binary_file('PG_VERSION')",
        "GRANT pg_read_server_files TO CURRENT_USER",
      ])
        await expect(any(query)).rejects.toThrow(DENIED);
    await admin("SELECT pg_terminate_backend(pid, 9000) FROM pg_stat_activity WHERE usename = 'read-only'");
    await expect(reader("SELECT")).rejects.toThrow();

    await owner(`REVOKE SELECT ON third FROM "muster:read"`);
    await configure({ logins });
    await expect((await sessionAt(one, loginOf("read-only")))("TABLE third")).rejects.toThrow(DENIED);
  });

  test("a login that loses its role loses its sessions, and one that is removed leaves its tables to the owner", async () => {
    const [kept, removed] = [loginOf("read-write", "kept"), loginOf("read-write", "removed")];
    const { one, configure, owner } = await startAlone({ logins: [kept, removed] });
    const [demoted, leaving] = [await sessionAt(one, kept), await sessionAt(one, removed)];
    await leaving("SET ROLE NONE; CREATE TABLE own AS SELECT 7");
    await configure({ logins: [{ ...kept, role: "monitoring" }] });
    for (const ended of [demoted, leaving])
      await vi.waitFor(() => expect(ended("SELECT")).rejects.toThrow(), LONG);
    await expect((await sessionAt(one, kept))("CREATE TABLE more ()")).rejects.toThrow(DENIED);
    await expect(sessionAt(one, removed)).rejects.toThrow();
    expect(await owner("TABLE own")).toBe(7);

    await configure({ logins: [{ ...removed, role: "monitoring" }] });
    await expect((await sessionAt(one, removed))("TABLE own")).rejects.toThrow(DENIED);
    await owner("DROP TABLE own");
    await configure({ logins: [] });
    expect(await owner("SELECT count(*)::int FROM pg_roles WHERE rolname ~ 'removed|kept'")).toBe(0);
  });

  test("a replica ends a removed login's sessions, and refuses it before it has replayed the removal", async () => {
    const set = stack.use(new PostgresSet());
    set.logins = { logins: [loginOf("read-only")] };
    const [, replica] = await set.form(2);
    const reader = await sessionAt(replica, loginOf("read-only"));
    expect(await reader("SELECT value FROM entries")).toBe("yes");
    set.logins = {};
    await set.follow(replica);
    await vi.waitFor(() => expect(reader("SELECT")).rejects.toThrow(), LONG);
    await expect(sessionAt(replica, loginOf("read-only"))).rejects.toThrow("no pg_hba.conf entry");
  });

  test("data under another name keeps its owner and its further logins", async () => {
    const { one, configure } = await startAlone({
      logins: [loginOf("read-write"), loginOf("admin", "copy")],
    });
    await one.write("key", "value");
    const renamed = { user: { name: "copy", password: "new" }, logins: [loginOf("read-write")] };
    await configure(renamed);
    expect(await configure(renamed)).toEqual([]);
    const writer = await sessionAt(one, loginOf("read-write"), "copy");
    expect(await writer("SELECT current_user || ' ' || value FROM entries")).toBe("copy value");
  });

  test("the replication login reaches no data by SQL, and Redis's default user does not exist", async () => {
    const { one } = await startAlone({ logins: [{ ...APPLICATION, name: "default", role: "read-write" }] });
    for (const login of [
      REPLICATION,
      { ...APPLICATION, name: "default" },
      { name: "muster%3Aadmin", password: "x" },
    ])
      await expect(sessionAt(one, login)).rejects.toThrow("no pg_hba.conf entry");
  });
});

describe("the owner", () => {
  test("cannot prevent a rotation, which leaves open sessions alone", async () => {
    const { one, configure, owner } = await startAlone();
    await (
      await sessionAt(one)
    )("BEGIN; ALTER ROLE shop PASSWORD 'mine'");
    const user = { ...APPLICATION, password: "rotated" };
    await configure({ user });
    expect([await one.canLogIn(user), await one.canLogIn(APPLICATION)]).toEqual([true, false]);
    expect(await owner("SELECT 1")).toBe(1);
    expect(await readFile(join(one.workDir, "output.log"), "utf8")).not.toMatch(/rotated|SCRAM-SHA/);
  });

  test("cannot lock the agent out with the settings of its database", async () => {
    const { one, configure } = await startAlone();
    const outside = await sessionAt(one, APPLICATION, "postgres");
    for (const change of [
      "SET local_preload_libraries = missing",
      "SET role = shop",
      "SET default_transaction_read_only = on",
      "SET DateStyle = 'German, DMY'",
      "ALLOW_CONNECTIONS false",
    ])
      await outside(`ALTER DATABASE shop ${change}`);
    const changed = await configure({ cfg: { [POSTGRES_OPTIONS.extensions]: "pg_buffercache" } });
    expect(changed).toContain("extension pg_buffercache");
  });

  test("leaves connections to the other replicas, and to an administrator", async () => {
    const { one } = await startAlone();
    await expect(async () => {
      for (let count = 0; count < 100; count += 1) await sessionAt(one);
    }).rejects.toThrow("too many connections for role");
    const desired = { user: APPLICATION, replUser: REPLICATION, cfg: {}, replicaSet: null };
    const password = consolePasswordOf(APPLICATION.password, REPLICATION.password);
    expect(await (await sessionAt(one, { name: "muster%3Apsql", password }))("SELECT current_user")).toBe(
      "shop",
    );
    expect(await one.control.inspectPeer(one.self.address, desired)).toMatchObject({ isInRecovery: false });
    expect(await one.engine.report()).toMatchObject({ connectionLimit: 92 });
  });

  test("has no function where an extension's script looks", async () => {
    const { configure, owner } = await startAlone();
    const withExtensions = (names: string) => configure({ cfg: { [POSTGRES_OPTIONS.extensions]: names } });
    await owner("CREATE FUNCTION mine() RETURNS int RETURN 1");
    // These are trusted, or can be created in an empty schema.
    await withExtensions("hstore,pg_buffercache");
    expect(await owner("SELECT to_regclass('public.pg_buffercache')::text")).toBe("pg_buffercache");
    await expect(withExtensions("xml2")).rejects.toThrow("could run the functions in the schema public");
    await owner("CREATE SCHEMA aside; ALTER FUNCTION mine SET SCHEMA aside");
    await withExtensions("xml2,earthdistance");
    expect(await owner("SELECT earth() > 0")).toBe(true);
  });
});

describe("further databases and roles", () => {
  test("a further database has the locale, the extensions and the readers of the main one", async () => {
    const cfg = { [POSTGRES_OPTIONS.locale]: "en_US.UTF-8", [POSTGRES_OPTIONS.extensions]: "pg_buffercache" };
    const { one, configure, owner } = await startAlone({ cfg, logins: [loginOf("read-write")] });
    await owner("CREATE DATABASE early");
    await (
      await sessionAt(one, APPLICATION, "early")
    )("CREATE TABLE t AS SELECT 1");
    await configure({ logins: [loginOf("read-write"), loginOf("read-only")] });
    await (
      await sessionAt(one, loginOf("read-write"))
    )("CREATE DATABASE late");
    const late = await sessionAt(one, APPLICATION, "late");
    await late(
      "CREATE EXTENSION IF NOT EXISTS pg_buffercache; CREATE TABLE t AS SELECT 1; SELECT muster_create_role('r')",
    );
    for (const session of [owner, late])
      expect(
        await session("SELECT string_agg(a, '|' ORDER BY a) FROM unnest('{Z,a c,ab,É}'::text[]) a"),
      ).toBe("ab|a c|É|Z");
    for (const name of ["early", "late"])
      expect(await (await sessionAt(one, loginOf("read-only"), name))("TABLE t")).toBe(1);
    await expect((await sessionAt(one, loginOf("read-only")))("CREATE DATABASE more")).rejects.toThrow(
      DENIED,
    );
  });

  test("a dropped database is reported, and neither created again nor replaced by a further one", async () => {
    const { one, configure } = await startAlone({ cfg: { [POSTGRES_OPTIONS.extensions]: "citext" } });
    const outside = await sessionAt(one, APPLICATION, "postgres");
    await outside("CREATE DATABASE cache");
    await outside("DROP DATABASE shop WITH (FORCE)");
    await configure();
    await expect(sessionAt(one)).rejects.toThrow("does not exist");
    expect(await one.engine.report()).toMatchObject({ isDropped: true });
    await outside("CREATE DATABASE shop");
    expect(await one.engine.report()).not.toHaveProperty("isDropped");
  });

  test("data under the name of a further database keeps both", async () => {
    const { one, configure, owner } = await startAlone();
    await one.write("key", "main");
    await owner("CREATE DATABASE copy");
    const user = { name: "copy", password: "new" };
    await configure({ user });
    const renamed = await sessionAt(one, user, "copy");
    expect(await renamed("SELECT value FROM entries")).toBe("main");
    expect(await renamed("SELECT count(*)::int FROM pg_database WHERE datname ~ '^copy_'")).toBe(1);
  });

  test("a role serves row-level security, and gives no further powers", async () => {
    const { one, owner } = await startAlone({ logins: [loginOf("read-only")] });
    await owner(`SELECT muster_create_role('ten"ant'); CREATE TABLE t AS SELECT generate_series(1, 3) a;
      ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; GRANT SELECT ON t TO "ten""ant";
      CREATE POLICY p ON t TO "ten""ant" USING (a = 2)`);
    expect(await owner("SELECT count(*)::int FROM t")).toBe(0);
    await owner('SET ROLE "ten""ant"');
    expect(await owner("TABLE t")).toBe(2);
    await owner("RESET ROLE");
    for (const statement of [
      "GRANT pg_execute_server_program TO shop",
      "GRANT copier TO shop",
      "ALTER ROLE \"read-only\" PASSWORD 'mine'",
      "SELECT muster_drop_role('copier')",
      "SELECT muster_drop_role('shop')",
    ])
      await expect(owner(statement)).rejects.toThrow(DENIED);
    await expect(
      (await sessionAt(one, loginOf("read-only")))("SELECT muster_create_role('x')"),
    ).rejects.toThrow(DENIED);
    await owner(`DROP TABLE t; SELECT muster_drop_role('ten"ant')`);
  });

  test("CREATE ROLE works from version 16 on, and makes no login", async () => {
    const { one, configure, owner } = await startAlone();
    const hasAttribute = Number(await owner("SHOW server_version_num")) >= 160_000;
    const creation = owner(
      `CREATE ROLE reports LOGIN PASSWORD 'x'; COMMENT ON ROLE reports IS 'muster: a further login'`,
    );
    if (!hasAttribute) return expect(creation).rejects.toThrow(DENIED);
    await creation;
    await owner("SET ROLE reports; RESET ROLE");
    await expect(sessionAt(one, { name: "reports", password: "x" })).rejects.toThrow("no pg_hba.conf entry");
    await configure({ logins: [loginOf("monitoring", "reports")] });
    expect(await owner("SELECT pg_has_role('pg_monitor', 'MEMBER')")).toBe(false);
  });

  test("a login gets the privileges of the application's role of its name, but not the reverse", async () => {
    const { one, configure, owner } = await startAlone();
    await owner(
      "SELECT muster_create_role('reports'); CREATE TABLE t AS SELECT 1; GRANT SELECT ON t TO reports",
    );
    const logins = [loginOf("monitoring", "reports")];
    await configure({ logins });
    expect(await configure({ logins })).toEqual([]);
    expect(await (await sessionAt(one, loginOf("monitoring", "reports")))("TABLE t")).toBe(1);
    expect(await owner("SELECT pg_has_role('pg_monitor', 'MEMBER')")).toBe(false);
  });
});

describe("a listed extension", () => {
  const listing = (names: string) => ({ cfg: { [POSTGRES_OPTIONS.extensions]: names } });

  test("pg_stat_statements can be read and reset", async () => {
    const { owner } = await startAlone(listing("pg_stat_statements"));
    await owner("SELECT pg_stat_statements_reset()");
    await owner("SELECT 1 AS marker");
    expect(await owner("SELECT query FROM pg_stat_statements WHERE query ~ 'AS marker'")).toBe(
      "SELECT $1 AS marker",
    );
  });

  test("postgres_fdw reaches a server with a password, and no socket or file", async () => {
    const { one, owner } = await startAlone(listing("postgres_fdw,file_fdw"));
    await one.write("key", "value");
    await owner(`CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '${one.port}', dbname 'shop');
      CREATE USER MAPPING FOR shop SERVER far OPTIONS (user 'shop', password '${APPLICATION.password}');
      CREATE FOREIGN TABLE remote (value text) SERVER far OPTIONS (table_name 'entries')`);
    expect(await owner("TABLE remote")).toBe("value");
    for (const statement of [
      `ALTER SERVER far OPTIONS (SET host '${one.workDir}')`,
      "ALTER SERVER far OPTIONS (DROP host)",
      "ALTER SERVER far OPTIONS (ADD passfile 'x')",
      "ALTER USER MAPPING FOR shop SERVER far OPTIONS (ADD password_required 'false')",
      "CREATE SERVER files FOREIGN DATA WRAPPER file_fdw",
    ])
      await expect(owner(statement)).rejects.toThrow(/permission denied|superuser-only/);
  });

  test("dblink opens no session of the superuser, in any database, even if it is no longer listed", async () => {
    const { one, configure, owner } = await startAlone(listing("dblink"));
    const open = localSessions(new SystemClock(), one);
    await owner("CREATE DATABASE older TEMPLATE template0");
    await stack.use(await open("older")).query("CREATE EXTENSION dblink SCHEMA public");
    await configure({ cfg: {} });
    // Only a superuser may set this parameter, and the server would report that the library is missing.
    const socket = `'host=${one.workDir} port=${one.port} dbname=shop user=muster:admin password=x options=-csession_preload_libraries=absent'`;
    for (const query of [owner, await sessionAt(one, APPLICATION, "older")])
      for (const call of [
        `dblink_connect(${socket})`,
        `dblink_connect('named', ${socket})`,
        `dblink_exec(${socket}, 'SELECT')`,
        `dblink(${socket}, 'SELECT 1', true) AS (a int)`,
      ])
        await expect(query(`SELECT * FROM ${call}`)).rejects.toThrow("permission denied for function");
  });

  test("is updated by muster, beside the owner's functions, and the application's own update then succeeds", async () => {
    const { one, configure, owner } = await startAlone();
    const open = localSessions(new SystemClock(), one);
    await stack.use(await open("shop")).query("CREATE EXTENSION pg_buffercache VERSION '1.2' SCHEMA public");
    await configure(listing("pg_buffercache"));
    await owner(
      "CREATE FUNCTION mine() RETURNS int RETURN 1; ALTER EXTENSION pg_buffercache ADD FUNCTION mine",
    );
    await expect(owner("ALTER EXTENSION pg_buffercache UPDATE")).rejects.toThrow(DENIED);
    const update = async (): Promise<string> => {
      const lines: string[] = [];
      const desired = {
        user: APPLICATION,
        replUser: REPLICATION,
        replicaSet: null,
        ...listing("pg_buffercache"),
      };
      await updateExtensions(
        { clock: new SystemClock(), open, appendLog: (line) => lines.push(line) },
        desired,
      );
      return lines.join();
    };
    expect(await update()).toContain("mine() is part of it");
    await owner("ALTER EXTENSION pg_buffercache DROP FUNCTION mine");
    expect(await update()).toContain("(previously 1.2)");
    await owner("ALTER EXTENSION pg_buffercache UPDATE");
    expect(await owner("SELECT to_regclass('public.pg_buffercache')::text")).toBe("pg_buffercache");
  });

  test("is not updated while a replica could lack its version", async () => {
    const set = stack.use(new PostgresSet());
    const [primary, replica] = await set.form(2);
    const open = localSessions(new SystemClock(), primary);
    await stack.use(await open("shop")).query("CREATE EXTENSION pg_buffercache VERSION '1.2' SCHEMA public");
    set.cfg = listing("pg_buffercache").cfg;
    const lines: string[] = [];
    const update = () =>
      updateExtensions(
        { clock: new SystemClock(), open, appendLog: (line) => lines.push(line) },
        set.desiredOf(primary),
      );
    await replica.kill();
    await update();
    await replica.restart();
    await set.follow(replica);
    await update();
    expect(lines).toEqual([
      expect.stringContaining("does not respond"),
      expect.stringContaining("previously 1.2"),
    ]);
  });
});

describe("TLS", () => {
  const urlAt = ({ self }: PostgresReplica, mode: string): string =>
    `postgresql://shop:${APPLICATION.password}@${self.address}/shop?sslmode=${mode}`;

  async function formWithCa(count: number) {
    const set = stack.use(new PostgresSet());
    const replicas = await set.form(count);
    const { issue, tls } = intermediateCa();
    const clock = { now: () => epochMs(Date.now()) };
    const certify = (one: PostgresReplica) =>
      (one.tlsFiles = storedTlsFiles({ clock, certificates: { issue } }, one.workDir));
    for (const one of replicas) certify(one);
    const apply = async (mode: PostgresSet["tls"]): Promise<void> => {
      set.tls = mode;
      await replicas[0].engine.configure(set.desiredOf(replicas[0]));
      for (const one of replicas.slice(1)) await set.follow(one);
    };
    return { set, replicas, tls, clock, certify, apply };
  }

  test("is switched on, renewed, required and switched off while the servers run", async () => {
    const { replicas, tls, clock, apply } = await formWithCa(2);
    const [primary, replica] = replicas;
    const connect = async (mode: string) => stack.use(await connectToPostgres(urlAt(primary, mode)));
    const serialNumber = async (): Promise<unknown> =>
      ((await connect("no-verify")).client.connection.stream as TLSSocket).getPeerCertificate().serialNumber;
    await apply({ tls });
    const [plain, secure, first] = [
      await connect("disable"),
      await connect("no-verify"),
      await serialNumber(),
    ];
    await plain.write("optional", "yes");
    await untilRead(replica, "optional", "yes");

    clock.now = () => epochMs(Date.now() + 80 * 86_400_000);
    await apply({ tls, requiresTls: true });
    expect(await serialNumber()).not.toBe(first);
    await secure.write("required", "yes");
    await expect(plain.read("required")).rejects.toThrow();
    await expect(connect("disable")).rejects.toThrow("no encryption");

    await apply({});
    await primary.write("off", "yes");
    await expect(connect("no-verify")).rejects.toThrow("does not support SSL");
  });

  test("protects copies, rewinds and streams, whose source must have this database's certificate", async () => {
    const { set, replicas, tls, certify, apply } = await formWithCa(2);
    const [former, successor] = replicas;
    await apply({ tls });
    await successor.control.checkpoint();
    await set.promote(successor);
    await (
      await sessionAt(former)
    )("SET synchronous_commit = local; CREATE TABLE unreplicated ()");
    await vi.waitFor(
      async () => expect(await former.engine.configure(set.desiredOf(former))).toContain("rewind"),
      LONG,
    );
    await set.follow(former);
    const added = await PostgresReplica.start();
    certify(added);
    set.replicas.push(added);
    await set.follow(added);
    await untilRead(added, "formed", "yes");
    const { name, password } = REPLICATION;
    await expect(successor.connect({ name, password }, "postgres")).rejects.toThrow("no encryption");

    set.tls = { tls: { ...tls, commonName: "database other" } };
    await added.engine.configure(set.desiredOf(added));
    await vi.waitFor(async () => {
      expect((await added.engine.report()).replication[0]?.error).toMatch("another database's");
      expect(await readFile(join(added.workDir, "output.log"), "utf8")).toMatch("does not match host name");
    }, LONG);
  });
});
