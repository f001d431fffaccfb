import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";

import { Client } from "pg";
import { createClient } from "redis";
import { describe, expect, test, vi } from "vitest";

import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import type { Issue } from "#shared/contract/issues-and-diagnostics.ts";
import { TarantoolProcess } from "#test/integration/engines/tarantool-fixture.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { mountAgentDisk } from "#test/support/fleet/agent-disk.ts";
import { runShellOn } from "#test/support/host-shell.ts";

// A runaway database on three hosts with small disks, beside a Redis that is not to blame.

const MIB = 2 ** 20;
/** A share of these disks is a hundredth of a real one. Larger entries would use it up between two looks of the agent. */
const ENTRY_BYTES = MIB / 32;
const LONG = { timeout: 90_000, interval: 250 };

async function startHosts(stack: AsyncDisposableStack, disksMib: readonly number[]) {
  const fleet = stack.use(await TestFleet.create());
  const agents: AgentProcess[] = [];
  for (const mib of disksMib) {
    const agent = await fleet.add();
    await mountAgentDisk(stack, agent, mib);
    agents.push(agent);
  }
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  const [first] = agents as [AgentProcess];
  const cli = new MusterCommand(first);
  const create = (name: string, ...flags: string[]) =>
    cli.databases("create", name, "--durability", "safe", ...flags);
  const addressOf = ({ port }: DatabaseAccess): string => `${first.address}:${port}`;
  const redis = async (access: DatabaseAccess, ...command: string[]): Promise<unknown> => {
    const url = `redis://${access.user}:${access.password}@${addressOf(access)}`;
    const client = createClient({ url, RESP: 2, socket: { reconnectStrategy: false } }).on("error", () => {});
    await client.connect();
    return client.sendCommand(command).finally(() => client.isOpen && client.destroy());
  };
  const bystander = await create("other", "--engine", "redis", "--memory", "64M");
  const untilIssue = (kind: string, summary: string, meanwhile?: () => Promise<void>): Promise<Issue> =>
    vi.waitFor(async () => {
      await meanwhile?.();
      const { issues } = (await first.get("/muster/v1/issues")).json as { issues: Issue[] };
      const found = issues.find((one) => one.kind === kind && one.summary.includes(summary));
      return found ?? expect.unreachable(JSON.stringify(issues.map((one) => one.summary)));
    }, LONG);
  const expectOthersUnharmed = async (): Promise<void> => {
    for (const { dir } of agents) {
      const { freeBytes, totalBytes } = await readDiskSpace(dir);
      expect(freeBytes / totalBytes).toBeGreaterThan(0.05);
    }
    await vi.waitFor(() => redis(bystander, "SET", "still", "writable"), LONG);
    await cli.runJson("token", "create");
  };
  return { agents, cli, create, addressOf, redis, untilIssue, expectOthersUnharmed };
}

/** Writes numbered entries until one is refused for the reason. Returns the numbers that were acknowledged. */
async function writeUntil(refusal: RegExp, write: (n: number) => Promise<unknown>): Promise<number[]> {
  const acknowledged: number[] = [];
  for (let n = 0, failures = 0; ; n += 1) {
    try {
      await write(n);
      acknowledged.push(n);
    } catch (error) {
      if (refusal.test(String(error))) return acknowledged;
      if ((failures += 1) > 2000) throw error;
    }
  }
}

async function sql(address: string, login: Pick<DatabaseAccess, "user" | "password">, text: string) {
  const connectionString = `postgresql://${login.user}:${login.password}@${address}/shop`;
  const client = new Client({ connectionString, query_timeout: 60_000 }).on("error", () => {});
  try {
    await client.connect();
    return (await client.query({ text, rowMode: "array" })).rows?.flat() as unknown[];
  } finally {
    await client.end();
  }
}

// Mounting needs root.
describe.runIf(process.getuid?.() === 0)("a database that fills its disks", { timeout: 600_000 }, () => {
  test("PostgreSQL turns read-only, then shuts out clients that override that, and the remedy works", async () => {
    await using stack = new AsyncDisposableStack();
    // On smaller disks, a few WAL segments take a replica from one limit to the next.
    const hosts = await startHosts(stack, [1200, 1200, 1200]);
    const shop = await hosts.create("shop", "--engine", "postgres", "--memory", "256M", "--disk", "256M");
    const run = (text: string) => sql(hosts.addressOf(shop), shop, text);
    await run("CREATE TABLE orders (n int)");
    for (const name of ["junk", "more", "kept"])
      await run(`CREATE TABLE ${name} (text text); ALTER TABLE ${name} ALTER text SET STORAGE PLAIN`);
    const insert = (table: string, n: number, rows: number) =>
      `INSERT INTO orders VALUES (${n}); INSERT INTO ${table} SELECT repeat('x', 7000) FROM generate_series(1, ${rows})`;
    for (const table of ["more", "more", "kept", "kept", "kept", "kept"]) await run(insert(table, -1, 9000));

    const acknowledged: number[] = [];
    const fill = async (): Promise<void> => {
      const first = (acknowledged.at(-1) ?? -2) + 2;
      const numbers = await writeUntil(/read-only transaction/, (n) => run(insert("junk", first + n, 150)));
      acknowledged.push(...numbers.map((n) => first + n));
    };
    await fill();
    // A checkpoint can free enough WAL for some more writes.
    const { command } = await hosts.untilIssue("database_full", "shop refuses writes", fill);
    await hosts.expectOthersUnharmed();
    expect(await run("SELECT n FROM orders")).toEqual(expect.arrayContaining(acknowledged));
    const drop = (table: string) =>
      runShellOn(hosts.agents[0] as AgentProcess, (command ?? "").replace("TABLE name", `TABLE ${table}`));
    await drop("more");
    await vi.waitFor(() => run("INSERT INTO orders VALUES (-2)"), LONG);

    await writeUntil(/pg_hba/, () => run(`BEGIN READ WRITE; ${insert("junk", -1, 100)}; COMMIT`));
    await hosts.expectOthersUnharmed();
    await drop("junk");
    await vi.waitFor(() => run("INSERT INTO orders VALUES (-3)"), LONG);
    expect(await run("SELECT n FROM orders")).toEqual(expect.arrayContaining(acknowledged));
  });

  test("Redis only deletes, and writes again once its file has shrunk", async () => {
    await using stack = new AsyncDisposableStack();
    const hosts = await startHosts(stack, [200, 200, 200]);
    const shop = await hosts.create("shop", "--engine", "redis", "--memory", "512M");
    const run = (...command: string[]) => hosts.redis(shop, ...command);
    const keys = (
      await writeUntil(/NOPERM/, (n) => run("SET", `${n}`, randomBytes(ENTRY_BYTES).toString("base64")))
    ).map(String);
    await hosts.untilIssue("database_full", "shop refuses writes");
    await hosts.expectOthersUnharmed();
    expect(await run("EXISTS", ...keys)).toBe(keys.length);
    await run("DEL", ...keys.slice(1));
    await vi.waitFor(() => run("SET", "more", "yes"), LONG);
    expect(await run("EXISTS", ...keys)).toBe(1);
  });

  test("Tarantool only deletes, and writes again once its logs are gone", async () => {
    await using stack = new AsyncDisposableStack();
    const hosts = await startHosts(stack, [200, 200, 200]);
    const shop = await hosts.create("shop", "--engine", "tarantool", "--memory", "512M");
    const client = stack.use(await TarantoolProcess.startClient([]));
    const login = { name: shop.user ?? "", password: shop.password ?? "" };
    const run = (lua: string, ...args: unknown[]) =>
      client.evalAt(hosts.addressOf(shop), login, lua, ...args);
    await run("box.schema.space.create('junk'):create_index('primary')");
    const write = (n: number) =>
      run(`box.space.junk:replace({..., require('digest').urandom(${ENTRY_BYTES})})`, n);
    const keys = await writeUntil(/only deletes/, write);
    await hosts.untilIssue("database_full", "shop refuses writes");
    await hosts.expectOthersUnharmed();
    expect(await run("return box.space.junk:len()")).toBeGreaterThanOrEqual(keys.length);
    await run("box.space.junk:truncate()");
    await vi.waitFor(() => write(0), LONG);
  });

  test("a replica on a smaller disk is stopped while the others go on, and returns once there is space", async () => {
    await using stack = new AsyncDisposableStack();
    const hosts = await startHosts(stack, [600, 600, 120]);
    const small = hosts.agents[2] as AgentProcess;
    const shop = await hosts.create("shop", "--engine", "redis", "--memory", "512M");
    for (let n = 0; n < (150 * MIB) / ENTRY_BYTES; n += 1)
      await vi.waitFor(
        () => hosts.redis(shop, "SET", `${n}`, randomBytes(ENTRY_BYTES).toString("base64")),
        LONG,
      );
    await hosts.untilIssue("database_down", `shop on ${small.name} is down: muster has stopped it`);
    await hosts.expectOthersUnharmed();
    execFileSync("mount", ["-o", "remount,size=1g", small.dir]);
    await vi.waitFor(async () => {
      const { nodes } = await hosts.cli.databases("show", "shop");
      expect(nodes.map(({ state }) => state)).toEqual(["writes", "follows", "follows"]);
    }, LONG);
  });

  test("a stopped replica is resynced once the data is deleted", async () => {
    await using stack = new AsyncDisposableStack();
    const hosts = await startHosts(stack, [1200, 1200, 400]);
    const small = hosts.agents[2] as AgentProcess;
    const shop = await hosts.create("shop", "--engine", "postgres", "--memory", "256M", "--disk", "256M");
    const run = (text: string) => vi.waitFor(() => sql(hosts.addressOf(shop), shop, text), LONG);
    await run("CREATE TABLE junk (text text); ALTER TABLE junk ALTER text SET STORAGE PLAIN");
    for (let n = 0; n < 300; n += 1)
      await run("INSERT INTO junk SELECT repeat('x', 7000) FROM generate_series(1, 150)");
    await hosts.untilIssue("database_down", `shop on ${small.name} is down: muster has stopped it`);
    await hosts.expectOthersUnharmed();
    await run("DROP TABLE junk");
    // The primary's size is measured only every few seconds.
    await vi.waitFor(
      () => hosts.cli.runJson("databases", "resync", `${small.name}:shop`, "--discard", "--yes"),
      LONG,
    );
    const { nodes } = await hosts.cli.databases("show", "shop");
    expect(nodes.map(({ state }) => state)).toEqual(["writes", "follows", "follows"]);
  });
});
