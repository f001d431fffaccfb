import { readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { createClient } from "redis";
import { afterAll, beforeAll, expect, test, vi } from "vitest";

import { PipelineConnection } from "#agent/lib/redis-pipeline-connection.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  AUTH,
  killProcessesUnder,
  TestFleet,
  untilCertified,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { mentioned, printed } from "#test/support/manual/doc-commands.ts";

// Tests the logins, the TLS and the options of databases that the cluster creates.

const LONG = { timeout: 60_000, interval: 200 };

const stack = new AsyncDisposableStack();
let agents: AgentProcess[];
let own: AgentProcess;
let cli: MusterCommand;
let ca: string;

beforeAll(async () => {
  agents = await stack.use(await TestFleet.create()).startCluster(3);
  [own] = agents as [AgentProcess];
  cli = new MusterCommand(own);
  await untilCertified(agents);
  ca = (await cli.run("ca")).out;
});
afterAll(() => stack.disposeAsync());

/** Connects as an application would: with TLS, the host's name is verified against the cluster's CA. */
async function connect(url: string) {
  const socket = url.startsWith("rediss:")
    ? ({ tls: true, ca, reconnectStrategy: false } as const)
    : ({ reconnectStrategy: false } as const);
  const client = createClient({ url, socket }).on("error", () => {});
  await client.connect();
  return Object.assign(client, { [Symbol.dispose]: () => client.isOpen && client.destroy() });
}

/** Returns a command's reply, or the error's text. */
async function ask(url: string, ...command: string[]): Promise<unknown> {
  try {
    using client = await connect(url);
    return await client.sendCommand(command);
  } catch (error) {
    return String(error);
  }
}

const urlOf = (scheme: string, login: string, port: number | null, at = own): string =>
  `${scheme}://${login}@${at.address}:${port}`;
const typed = (script: string) => runShellOn(own, script);

async function passwordOf(database: string, login: string): Promise<string> {
  const { logins } = await cli.databases("show", database);
  return logins.find(({ name }) => name === login)?.password ?? "";
}

test("the manual's commands for logins and TLS work, and a rotation interrupts no client", async () => {
  const file = join(own.dir, "chosen");
  await writeFile(file, "\uFEFFmy own: pass\r\n");
  const { port, password } = await cli.databases(
    "create",
    "shop",
    "--new-password-file",
    file,
    "--durability",
    "safe",
  );
  expect(password).toBe("my own: pass");
  const former = encodeURIComponent("my own: pass");
  using open = await connect(urlOf("redis", `:${former}`, port));
  await open.set("a", "1");

  await typed("muster databases logins add shop grafana --role monitoring");
  expect(await typed(printed("DATABASES", "muster databases logins"))).toMatch(
    /grafana +monitoring +[\w-]{32}/,
  );
  await typed("muster databases logins remove shop grafana");
  await open.set("a", "2");
  const current = await passwordOf("shop", "shop");
  for (const login of [`shop:${former}`, `:${former}`, `shop:${current}`, `:${current}`])
    expect(await ask(urlOf("redis", login, port), "SET", "b", "1"), login).toBe("OK");
  const rotation = "muster databases logins rotate shop --dry-run";
  expect(await typed(rotation)).toContain("The grace period of the last rotation ends now");
  await cli.runJson("databases", "logins", "rotate", "shop", "--grace", "0");
  expect(await typed(rotation)).toContain("No data would be lost");
  for (const login of [`shop:${former}`, `:${current}`])
    expect(await ask(urlOf("redis", login, port), "PING")).toContain("WRONGPASS");

  const login = `shop:${await passwordOf("shop", "shop")}`;
  const applyTls = (mode: string) =>
    typed(`echo 'databases: { shop: { tls: ${mode} } }' | muster apply -f -`);
  await applyTls("optional");
  for (const scheme of ["redis", "rediss"])
    expect(await ask(urlOf(scheme, login, port), "INCR", "n")).toBeTypeOf("number");
  expect(await typed("muster ca")).toBe(ca);
  await applyTls("required");
  expect(await ask(urlOf("rediss", login, port), "INCR", "n")).toBe(3);
  const plaintext = new PipelineConnection({ host: own.address, port: port ?? 0 });
  expect(String(await plaintext.send([["PING"]]))).toContain("requires TLS");

  await cli.databases("change", "shop", "--tls", "off");
  expect(await ask(urlOf("redis", login, port), "INCR", "n")).toBe(4);
  await typed(mentioned("muster databases change shop --name store"));
});

test("a name that was given up is free, options apply from the start, and primaries spread", async () => {
  const second = await cli.databases(
    "create",
    "shop",
    "--option",
    "databases=32",
    "--option",
    "maxmemory-policy=allkeys-lru",
  );
  expect(await ask(second.urls[0] ?? "", "SELECT", "31")).toBe("OK");
  expect(await ask(second.urls[0] ?? "", "INFO", "memory")).toContain("allkeys-lru");
  const third = await cli.databases("create", "third");
  const first = await cli.databases("show", "store");
  expect(new Set([first, second, third].map(({ nodes }) => nodes[0]?.host)).size).toBe(3);

  // The renamed database's replicas still have the name `shop` on their hosts.
  const { host } = second.nodes[1] ?? {};
  await ask(second.urls[0] ?? "", "SET", "a", "1");
  const job = (await cli.runJson("databases", "resync", `${host}:shop`)) as {
    operations: { params: object }[];
  };
  expect(JSON.stringify(job)).toContain(second.nodes[1]?.uuid);

  const refused = await cli.run("databases", "create", "wrong", "--option", "maxmemory-policy=sometimes");
  expect(refused).toMatchObject({ code: 1, err: expect.stringContaining("maxmemory-policy") });
  expect((await cli.run("databases", "show", "wrong")).code).toBe(1);
  for (const name of ["shop", "store"])
    await cli.runJson("databases", "delete", name, "--no-backup", "--force");
});

test("a rolling restart applies an option of Redis's start, under writes to the new logical database", async () => {
  const { urls } = await cli.databases("show", "third");
  const url = `${urls.find((one) => one.includes(own.address))}`;
  await ask(url, "SET", "kept", "x");
  const over = new AbortController();
  const eager = (async () => {
    while (!over.signal.aborted) await ask(`${url}/20`, "INCR", "eager");
  })();
  const after = await cli
    .databases("change", "third", "--option", "databases=32")
    .finally(() => over.abort());
  await eager;
  const count = String(await ask(`${url}/20`, "INCR", "eager"));
  for (const { address } of after.nodes) {
    const direct = url.replace(/@.*/, `@${address}`);
    await vi.waitFor(async () => expect(await ask(`${direct}/20`, "GET", "eager")).toBe(count), LONG);
    expect(await ask(direct, "KEYS", "*")).toEqual(["kept"]);
  }
  // A backup is verified by a Redis with as many logical databases.
  await cli.runJson("databases", "delete", "third", "--force");
});

test("a manifest creates, changes and prunes further logins, and an export names them without passwords", async () => {
  const file = join(own.dir, "logins.json");
  const apply = async (logins?: object, ...flags: string[]) => {
    const { manifest } = (await own.get("/muster/v1/manifest")).json;
    await writeFile(
      file,
      JSON.stringify({ databases: { ...manifest.databases, crm: { replicas: 2, logins } } }),
    );
    await cli.runJson("apply", "-f", file, ...flags);
    return (await own.get("/muster/v1/manifest?with_origin=true")).json.manifest.databases.crm.logins;
  };
  const logins = { billing: "read-only", grafana: "monitoring" };
  expect(await apply(logins)).toEqual(logins);
  const password = await passwordOf("crm", "billing");
  const { port, nodes } = await cli.databases("show", "crm");
  for (const { address } of nodes)
    expect(await ask(`redis://billing:${password}@${address}`, "GET", "a")).toBeNull();
  const { out } = await cli.run("export", "--with-secrets");
  expect(out).toContain("billing: read-only");
  expect(out).not.toContain(password);

  expect(await apply({ billing: "read-write" })).toEqual({ ...logins, billing: "read-write" });
  expect(await ask(urlOf("redis", `billing:${password}`, port), "SET", "a", "1")).toBe("OK");
  expect(await apply(undefined, "--prune")).toHaveProperty("billing");
  expect(await apply({ grafana: "monitoring" }, "--prune")).toEqual({ grafana: "monitoring" });
  expect(await ask(urlOf("redis", `billing:${password}`, port), "PING")).toContain("WRONGPASS");
});

// This test comes last, because the host that it kills stays down.
test("a safe database with TLS and further logins survives the loss of its primary's host", async () => {
  const created = await cli.databases(
    "create",
    "vault",
    "--tls",
    "required",
    "--durability",
    "safe",
    "--replicas",
    "2",
  );
  expect(created.urls[0]).toMatch(/^rediss:/);
  await cli.runJson("databases", "logins", "add", "vault", "ops", "--role", "admin");
  await cli.runJson("databases", "logins", "add", "vault", "report", "--role", "read-only");
  // The new replica gets the logins and a certificate too.
  const { port, nodes, logins } = await cli.databases(
    "change",
    "vault",
    "--replicas",
    "3",
    "--read-port",
    "15100",
  );
  const [ops = "", report = ""] = logins.slice(1).map(({ name, password }) => `${name}:${password}`);
  const lost = agents.find(({ name }) => name === nodes[0]?.host) as AgentProcess;
  const at = agents.find((one) => one !== lost) as AgentProcess;
  expect(await ask(urlOf("rediss", ops, port, at), "SET", "a", "1")).toBe("OK");
  expect(await ask(urlOf("rediss", report, port, at), "SET", "a", "2")).toContain("NOPERM");
  await vi.waitFor(
    async () => expect(await ask(urlOf("rediss", report, 15_100, at), "GET", "a")).toBe("1"),
    LONG,
  );
  // A replica's certificate must not pass for its host's, and its port takes no plaintext.
  expect(await ask(`rediss://${ops}@${nodes[0]?.address}`, "PING")).toMatch(/does not match|altnames/i);
  expect(await ask(`redis://${ops}@${nodes[0]?.address}`, "PING")).toMatch(/closed|ECONNRESET/);

  const { json } = await at.call("/muster/v1/jobs", { auth: AUTH });
  const stored = await readdir(at.dir, { recursive: true, withFileTypes: true });
  const files = stored
    .filter((one) => one.isFile())
    .map((one) => readFile(join(one.parentPath, one.name), "latin1").catch(() => ""));
  for (const text of [JSON.stringify(json), at.output, ...(await Promise.all(files))])
    expect(text).not.toContain(logins[1]?.password);

  await vi.waitFor(async () => {
    const now = (await at.get("/muster/v1/databases/sets/vault")).json as DatabaseAccess;
    expect(now.nodes.map(({ state }) => state)).toEqual(["writes", "follows", "follows"]);
  }, LONG);
  await lost.stop("SIGKILL");
  await killProcessesUnder(lost.dir);
  await vi.waitFor(
    async () => expect(await ask(urlOf("rediss", ops, port, at), "SET", "b", "1")).toBe("OK"),
    LONG,
  );
  expect(await ask(urlOf("rediss", report, port, at), "GET", "a")).toBe("1");
});
