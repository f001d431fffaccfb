import { execFile, spawn } from "node:child_process";
import { copyFile, mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import { gzipSync } from "node:zlib";

import { createClient } from "redis";
import { afterAll, beforeAll, expect, test, vi } from "vitest";

import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { AUTH, formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { mentioned, printed } from "#test/support/manual/doc-commands.ts";

// Tests moving data between the cluster and a Redis or an RDB file outside it.

const LONG = { timeout: 60_000, interval: 200 };
const OLD_PASSWORD = "of/the@old%20one";

const stack = new AsyncDisposableStack();
let agents: AgentProcess[];
let own: AgentProcess;
let cli: MusterCommand;
let directory: string;
let share: string;
/** The Redis that the user already has. */
let old: { readonly address: string; readonly url: string };

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  [directory, share] = [join(fleet.root, "user"), join(fleet.root, "share")];
  for (const path of [directory, share]) await mkdir(path);
  const port = String(await freePort());
  // The fleet kills the processes in its directory.
  await mkdir(join(directory, "old"));
  spawn(
    "redis-server",
    [
      "--port",
      port,
      "--bind",
      "127.0.0.1",
      "--requirepass",
      OLD_PASSWORD,
      "--databases",
      "32",
      "--repl-diskless-sync-delay",
      "0",
    ],
    { cwd: join(directory, "old"), stdio: "ignore" },
  );
  old = {
    address: `127.0.0.1:${port}`,
    url: `redis://:${encodeURIComponent(OLD_PASSWORD)}@127.0.0.1:${port}`,
  };
  agents = await Promise.all([1, 2].map(() => fleet.add({ MUSTER_DATABASE_BACKUP_PATH: share })));
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  [own] = agents as [AgentProcess];
  cli = new MusterCommand(own);
});
afterAll(() => stack.disposeAsync());

async function ask(url = "", ...command: string[]): Promise<unknown> {
  const client = createClient({ url, socket: { reconnectStrategy: false } }).on("error", () => {});
  try {
    return await (await client.connect()).sendCommand(command);
  } finally {
    if (client.isOpen) client.destroy();
  }
}

const typed = (script: string) => runShellOn(own, `cd ${directory}\n${script}`);
const urlOf = async (name: string) => (await cli.databases("show", name)).urls[0];
const drop = (name: string) => cli.runJson("databases", "delete", name, "--no-backup", "--force");

async function saveOld(name: string, edit = (bytes: Buffer): Buffer => bytes): Promise<string> {
  await ask(old.url, "SAVE");
  await writeFile(join(directory, name), edit(await readFile(join(directory, "old", "dump.rdb"))));
  return join(directory, name);
}

test("an RDB file becomes a database, which exports a file that Redis reads", async () => {
  await ask(old.url, "EVAL", "for i = 1, 20000 do redis.call('set', i, redis.sha1hex(i)) end", "0");
  await ask(old.url, "SET", "expiring", "x", "EX", "5000");
  const { urls, nodes } = await cli.databases(
    "create",
    "shop",
    "--from",
    await saveOld("Dump.RDB.gz", gzipSync),
  );
  expect(await ask(urls[0], "TTL", "expiring")).toBeGreaterThan(0);
  await ask(urls[0], "SET", "later", "x");
  const replica = urls[0]?.replace(/@.*/, `@${nodes[1]?.address}`);
  await vi.waitFor(async () => expect(await ask(replica, "DBSIZE")).toBe(20_002), LONG);

  await typed(printed("DATABASES", "muster databases export"));
  const { stdout } = await promisify(execFile)("redis-check-rdb", [join(directory, "shop.rdb")]);
  expect(stdout).toContain("20002 keys read");
  expect(await ask(await urlOf("copy"), "GET", "later")).toBe("x");
  expect((await cli.run("databases", "export", "shop", join(directory, "shop.rdb"))).err).toContain(
    "already exists",
  );
  await drop("copy");
});

test("a file that cannot be loaded is refused with the reason, and changes nothing", async () => {
  const files: [string, RegExp][] = [
    [await saveOld("text.rdb", () => Buffer.from("*1\r\n$4\r\nPING\r\n")), /not an RDB file/],
    [await saveOld("short.rdb", (bytes) => bytes.subarray(0, 100_000)), /it is incomplete/],
    [await saveOld("flipped.rdb", (bytes) => bytes.fill("x", bytes.length - 8)), /checksum does not match/],
    [await saveOld("valkey.rdb", (bytes) => bytes.fill("VALKEY080", 0, 9)), /format of Valkey 9.0, but/],
    [await saveOld("newer.rdb", (bytes) => bytes.fill("0099", 5, 9)), /version 99, which is too new/],
  ];
  await ask(`${old.url}/20`, "SET", "far", "x");
  files.push([await saveOld("wide.rdb"), /more than 16 databases; raise/]);
  const restore = mentioned("muster databases restore").split(" ").slice(1);
  for (const [file, reason] of files)
    expect((await cli.run(...restore, "shop", file, "--force")).err).toMatch(reason);
  expect(await ask(await urlOf("shop"), "DBSIZE")).toBe(20_002);
});

test("a gzip file is expanded only up to the database's memory limit", async () => {
  // The file is cut short, which would be reported at its end.
  const file = await saveOld("large.rdb.gz", (bytes) =>
    gzipSync(Buffer.concat([bytes], 128 * 2 ** 20)).subarray(0, -100),
  );
  const { err } = await cli.run("databases", "create", "small", "--memory", "64M", "--from", file);
  expect(err).toContain("limits this database to 64 MiB");
});

test("the Redis Enterprise API exports to and imports from the backup share only", async () => {
  const [{ uid }] = (await own.get("/v1/bdbs")).json;
  const act = async (what: "import" | "export", body: object) => {
    const { status, text } = await own.call(`/v1/bdbs/${uid}/actions/${what}`, {
      method: "POST",
      body,
      auth: AUTH,
    });
    expect(status, text).toBe(200);
    return vi.waitFor(async () => {
      const bdb = (await own.get(`/v1/bdbs/${uid}`)).json;
      expect(bdb[`${what}_status`]).toMatch(/succeeded|failed/);
      return bdb[`${what}_failure_reason`] ?? bdb[`${what}_status`];
    }, LONG);
  };
  const importFrom = (source: object) =>
    act("import", { dataset_import_sources: [source], email_notification: false });
  expect(await act("export", { export_location: { type: "mount_point", path: share } })).toBe("succeeded");
  const [name = ""] = (await readdir(share)).filter((one) => one.endsWith(".rdb"));
  await ask(await urlOf("shop"), "FLUSHALL");
  expect(await importFrom({ type: "mount_point", path: join(share, name) })).toBe("succeeded");
  expect(await ask(await urlOf("shop"), "DBSIZE")).toBe(20_002);

  await copyFile(join(share, name), join(directory, name));
  expect(await importFrom({ type: "mount_point", path: `${share}/../user/${name}` })).toContain(
    "outside database.backup_path",
  );
  expect(await act("export", { export_location: { type: "mount_point", path: directory } })).toContain(
    "outside",
  );
  expect(
    await importFrom({ type: "url", url: `http://${old.address}/dump.rdb?signature=hunter2` }),
  ).toContain("local or reserved");
  const { json: jobs } = await own.get("/muster/v1/jobs");
  expect(JSON.stringify(jobs) + own.output).not.toContain("hunter2");
  await drop("shop");
});

test("a database follows a running Redis until a cut-over, which waits for its writers to stop", async () => {
  const refusalOf = async (...flags: string[]) =>
    (await cli.run("databases", "create", "moved", "--from", ...flags)).err;
  expect(await refusalOf(`redis://:wrong@${old.address}`)).toContain("refuses the login");
  expect(await refusalOf(old.url)).toContain("add --option databases=21");
  await ask(`${old.url}/20`, "FLUSHDB");

  await writeFile(join(directory, "old-password"), `${OLD_PASSWORD}\n`);
  const [create = "", cutover = ""] = printed("DATABASES", "muster databases create moved", {
    "10.0.0.9:6379": old.address,
  }).split("\n");
  expect(await typed(`${create} --durability safe --tls optional`)).toContain(`follows      ${old.address}`);
  const url = (await urlOf("moved"))?.replace("rediss", "redis");
  await ask(old.url, "SET", "meanwhile", "x");
  await vi.waitFor(async () => expect(await ask(url, "GET", "meanwhile")).toBe("x"), LONG);
  await expect(ask(url, "SET", "early", "x")).rejects.toThrow(/READONLY|NOPERM/);
  expect(JSON.stringify((await own.get("/muster/v1/issues")).json)).not.toContain("no primary");

  const over = new AbortController();
  let count = 0;
  const writer = (async () => {
    while (!over.signal.aborted) count = (await ask(old.url, "INCR", "orders")) as number;
  })();
  const early = await cli.run("databases", "cutover", "moved").finally(() => over.abort());
  expect(early.err).toContain("still gets writes");
  await writer;
  await typed(cutover);
  expect(await ask(url, "INCR", "orders")).toBe(count + 1);
  expect(await cli.databases("switchover", "moved")).toMatchObject({
    source: null,
    nodes: [{ state: "writes" }, { state: "follows" }],
  });
  expect(await ask(url, "DBSIZE")).toBe(20_003);
  expect(await ask(old.url, "INFO", "replication")).toMatch(/role:master\r\nconnected_slaves:0/);
  expect(JSON.stringify((await own.get("/muster/v1/jobs")).json) + own.output).not.toContain(OLD_PASSWORD);
});

test("a following database takes the source's options, scales, and resyncs after the source has changed", async () => {
  await ask(old.url, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "64mb");
  await ask(old.url, "ACL", "SETUSER", "billing");
  const { out } = await cli.run("databases", "create", "cache", "--replicas", "1", "--from", old.url);
  expect(out).toMatch(/--memory 64M[^]*no login here: billing/);
  const url = await urlOf("cache");
  expect(await ask(url, "INFO", "memory")).toContain("maxmemory_policy:allkeys-lru");

  const { nodes } = await cli.databases("scale", "cache", "2");
  const readAll = (key: string) =>
    Promise.all(nodes.map(({ address }) => ask(url?.replace(/@.*/, `@${address}`), "GET", key)));
  expect(await readAll("meanwhile")).toEqual(["x", "x"]);

  // Two promotions leave no trace of the replicas' history. They are pipelined, so that no replica reconnects between them.
  const source = await createClient({ url: old.url }).connect();
  const primaries = ["127.0.0.1 0", "NO ONE", "127.0.0.1 0", "NO ONE"];
  await Promise.all(primaries.map((primary) => source.sendCommand(["REPLICAOF", ...primary.split(" ")])));
  source.destroy();
  await ask(old.url, "SET", "rewritten", "x");
  expect((await cli.run("databases", "cutover", "cache")).err).toContain("its history has changed");
  expect(await readAll("rewritten")).toEqual([null, null]);

  await cli.runJson("databases", "resync", `${nodes[0]?.host}:cache`);
  expect((await cli.run("databases", "cutover", "cache", "--force")).err).toContain("unrelated data");
  await cli.runJson("databases", "resync", `${nodes[1]?.host}:cache`);
  expect(await readAll("rewritten")).toEqual(["x", "x"]);
  expect((await cli.run("databases", "cutover", "cache")).out).toContain("billing");
  expect(await ask(url, "SET", "own", "x")).toBe("OK");
});
