import { execFile, spawn } from "node:child_process";
import { existsSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { Client } from "pg";
import { afterAll, beforeAll, expect, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  killProcessesUnder,
  TestFleet,
  untilCertified,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { mentioned, printed } from "#test/support/manual/doc-commands.ts";

// PostgreSQL's usual clients, through the proxies of real agents.

const LONG = { timeout: 90_000, interval: 200 };
const cwd = fileURLToPath(new URL("../../support/clients/postgres/", import.meta.url));
const JDBC = "/usr/share/java/postgresql.jar";
const SQL =
  "INSERT INTO visits SELECT CASE WHEN ssl THEN 'tls' ELSE 'plain' END FROM pg_stat_ssl WHERE pid = pg_backend_pid() RETURNING how";
/** Each runs `SQL` for every line of input, and prints one line. */
const CLIENTS = {
  psql: ["sh", "-c", 'while read -r _; do psql "$DATABASE_URL" -Atqc "$SQL" || echo failed; done'],
  libpq: ["/usr/bin/python3", "libpq_client.py"],
  psycopg: ["/usr/bin/python3", "psycopg_client.py"],
  "node-postgres": [process.execPath, "node-postgres.js"],
  JDBC: ["java", "-cp", JDBC, "Jdbc.java"],
} as const;
const areInstalled = [JDBC, "/usr/bin/javac", "/usr/lib/python3/dist-packages/psycopg"].every(existsSync);

const stack = new AsyncDisposableStack();
let agents: AgentProcess[];

beforeAll(async () => {
  agents = await stack.use(await TestFleet.create()).startCluster(3);
  await untilCertified(agents);
});
afterAll(() => stack.disposeAsync());

const urlAt = ({ urls }: DatabaseAccess, { address }: AgentProcess): string =>
  urls.find((url) => url.includes(`@${address}:`)) ?? "";

async function psql(url: string, command: string, input = ""): Promise<string> {
  const run = promisify(execFile)("psql", [url, "-Atqc", command], { maxBuffer: 2 ** 26 });
  run.child.stdin?.on("error", () => {}).end(input);
  return (await run).stdout.trim();
}

async function connect(connectionString: string): Promise<Client> {
  const client = new Client({ connectionString }).on("error", () => {});
  await client.connect();
  stack.defer(() => void client.connection.stream.destroy());
  return client;
}

/** Starts all clients. `expectAll` waits until each has written, with or without TLS. */
function startClients(access: DatabaseAccess, at: AgentProcess) {
  const { port, user, password, dbname } = access;
  const parts = {
    PGHOST: at.address,
    PGPORT: `${port}`,
    PGUSER: `${user}`,
    PGPASSWORD: `${password}`,
    PGDATABASE: dbname,
  };
  const clients = Object.entries(CLIENTS).map(([name, [program, ...args]]) => {
    const env = {
      PATH: process.env["PATH"],
      SQL,
      ...(name === "JDBC" ? parts : { DATABASE_URL: urlAt(access, at) }),
    };
    const child = spawn(program, args, { cwd, env, stdio: ["pipe", "pipe", "ignore"] });
    return { name, child, lines: createInterface(child.stdout)[Symbol.asyncIterator]() };
  });
  return {
    async expectAll(how: "plain" | "tls"): Promise<void> {
      for (const { name, child, lines } of clients)
        await vi.waitFor(async () => {
          child.stdin.write("\n");
          expect((await lines.next()).value, name).toBe(how);
        }, LONG);
    },
    [Symbol.dispose](): void {
      for (const { child } of clients) child.kill();
    },
  };
}

test("the proxy relays COPY, notifications and cancel requests, and the read port leads only to a replica", async () => {
  const [own] = agents as [AgentProcess];
  const cli = new MusterCommand(own);
  await cli.databases("create", "news", "--engine", "postgres", "--replicas", "2", "--durability", "fast");
  const access = await cli.databases("change", "news", "--read-port", "10100");
  const url = access.urls[0] ?? "";
  const rows = Array.from({ length: 200_000 }, (_, n) => `${n}\t${"x".repeat(50)}`).join("\n");
  await psql(url, "CREATE TABLE items (n int, text text)");
  await psql(url, "COPY items FROM STDIN", rows);
  expect((await psql(url, "COPY items TO STDOUT")) === rows).toBe(true);

  const listener = await connect(url);
  const notified = new Promise((resolve) => listener.once("notification", resolve));
  await listener.query("LISTEN events");
  await psql(url, "NOTIFY events, 'hello'");
  expect(await notified).toMatchObject({ payload: "hello" });

  const sleeping = promisify(execFile)("psql", [url, "-c", "SELECT pg_sleep(600)"]);
  const asleep = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
  await vi.waitFor(async () => expect(await psql(url, asleep)).toBe("1"), LONG);
  sleeping.child.kill("SIGINT");
  await expect(sleeping).rejects.toThrow("canceling statement due to user request");

  const reads = url.replace(`:${access.port}/`, ":10100/");
  await vi.waitFor(async () => expect(await psql(reads, "SELECT count(*) FROM items")).toBe("200000"), LONG);
  await expect(psql(reads, "DELETE FROM items")).rejects.toThrow("read-only transaction");
  await cli.runJson("databases", "scale", "news", "1", "--yes");
  await expect(psql(`${reads}&connect_timeout=2`, "SELECT")).rejects.toThrow("timeout expired");
});

test("an administrator gets a session, the slowest queries and an issue, while the connections are used up", async () => {
  const [own] = agents as [AgentProcess];
  const cli = new MusterCommand(own);
  const flags = ["--engine", "postgres", "--replicas", "2", "--option", "max_connections=12"];
  const url = urlAt(await cli.databases("create", "busy", ...flags), own);
  const clients = [await connect(url), await connect(url), await connect(url), await connect(url)];
  await clients[0]?.query('CREATE TABLE "t\u001B[2J" AS SELECT 7 AS a FROM pg_sleep(0.3)');
  await clients[0]?.query('SELECT a, pg_sleep(0.3) FROM "t\u001B[2J"');
  await expect(connect(url)).rejects.toThrow("too many connections");
  const status = async () => (await cli.run("status")).out;
  await vi.waitFor(async () => expect(await status()).toContain("busy has used up its 4 connections"), LONG);
  const [remedy = ""] = /muster databases psql busy .*/.exec(await status()) ?? [];
  expect(await runShellOn(own, remedy)).toMatch(/busy .* idle +\| +4/);
  const session = mentioned("muster databases psql shop").replace("shop", "busy");
  expect(await runShellOn(own, `echo 'SELECT current_user' | ${session} -At`)).toContain("busy");
  await expect(runShellOn(own, `${session} -- -c 'TABLE pg_authid'`)).rejects.toThrow("permission denied");
  for (const agent of agents) {
    const { out } = await new MusterCommand(agent).run("databases", "show", "busy");
    expect(out).toMatch(/SLOWEST QUERIES\n.*SELECT a, pg_sleep\(\$1\)/);
    expect(out).not.toContain("\u001B");
  }

  for (const client of clients) await client.end();
  await psql(url.replace("/busy?", "/postgres?"), "DROP DATABASE busy WITH (FORCE)");
  await cli.runJson("databases", "switchover", "busy");
  await vi.waitFor(async () => expect(await status()).toContain("busy was dropped or renamed"), LONG);
  await expect(psql(url, "SELECT")).rejects.toThrow("does not exist");
  await runShellOn(own, `${session} -- -d postgres -c 'CREATE DATABASE busy'`);
  await vi.waitFor(async () => expect(await status()).not.toContain("busy was dropped"), LONG);
  await cli.runJson("databases", "delete", "busy", "--no-backup", "--force");
});

// Skipped where .ci/setup has not installed the clients.
test.skipIf(!areInstalled)(
  "all clients connect with and without TLS, and reconnect after each failover",
  async () => {
    const [own] = agents as [AgentProcess];
    const cli = new MusterCommand(own);
    const plain = await cli.databases("create", "shop", "--engine", "postgres");
    await psql(urlAt(plain, own), "CREATE TABLE visits (how text)");
    {
      using clients = startClients(plain, own);
      await clients.expectAll("plain");
      await cli.runJson("databases", "switchover", "shop");
      await clients.expectAll("plain");
    }

    expect(await runShellOn(own, printed("POSTGRESQL", "muster databases logins"))).toMatch(
      /reports +read-only/,
    );
    await expect(runShellOn(own, "muster databases logins rotate shop --grace 1h")).rejects.toThrow(
      "grace period",
    );
    await expect(runShellOn(own, "muster databases logins add shop postgres --role admin")).rejects.toThrow(
      "is reserved",
    );
    await expect(psql(urlAt(plain, own), "SELECT")).rejects.toThrow("password authentication failed");
    await vi.waitFor(
      async () =>
        expect(await runShellOn(own, mentioned("muster logs shop"))).toContain(
          "password authentication failed",
        ),
      LONG,
    );

    await runShellOn(own, "echo 'databases: { shop: { tls: required } }' | muster apply -f -");
    const secure = await cli.databases("show", "shop");
    const lost = agents.find(({ address }) => secure.nodes[0]?.address.startsWith(`${address}:`));
    const [survivor] = agents.filter((one) => one !== lost) as [AgentProcess];
    const ca = join(survivor.dir, "ca.pem");
    await writeFile(ca, (await cli.run("ca")).out);
    const url = new URL(urlAt(secure, survivor));
    const { password } = secure.logins?.find(({ name }) => name === "reports") ?? {};
    const search = `sslmode=verify-ca&sslrootcert=${ca}&channel_binding=require`;
    Object.assign(url, { username: "reports", password, search });
    expect(Number(await psql(url.href, "SELECT count(*) FROM visits"))).toBeGreaterThanOrEqual(10);
    url.search = "sslmode=disable";
    await expect(psql(url.href, "SELECT")).rejects.toThrow("no encryption");

    using clients = startClients(secure, survivor);
    await clients.expectAll("tls");
    await lost?.stop("SIGKILL");
    await killProcessesUnder(lost?.dir ?? "");
    await clients.expectAll("tls");
  },
  300_000,
);
