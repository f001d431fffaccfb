import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { connectToPostgres } from "#test/integration/engines/postgres-fixture.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";

// Changes of a PostgreSQL on three agents, while a client writes.

const LONG = { timeout: 60_000, interval: 100 };
const WRITE_EVERY_MS = 20;

const stack = new AsyncDisposableStack();
const acknowledged: string[] = [];
let cli: MusterCommand;
let shop: DatabaseAccess;

async function rowsOf(url: string, text: string): Promise<unknown[][]> {
  await using session = await connectToPostgres(url);
  return (await session.client.query({ text, rowMode: "array" })).rows;
}

/** Returns the first row of a query on each replica. */
function onReplicas(text: string): Promise<unknown[]> {
  const urls = shop.nodes.map(({ address }) => `postgresql://shop:${shop.password}@${address}/shop`);
  return Promise.all(urls.map(async (url) => (await rowsOf(url, text))[0]));
}

async function writeUntil(signal: AbortSignal): Promise<void> {
  for (let n = 0; !signal.aborted; n += 1) {
    const insert = rowsOf(shop.urls[0] ?? "", `INSERT INTO entries VALUES ('${n}')`);
    await insert.then(() => acknowledged.push(String(n))).catch(() => {});
    await sleep(WRITE_EVERY_MS);
  }
}

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  const agents = await fleet.startCluster(3);
  cli = new MusterCommand(agents[0] as AgentProcess);
  const manifest = join(fleet.root, "shop.yaml");
  await writeFile(
    manifest,
    "databases: { shop: { engine: postgres, memory: 256M, disk: 1G, extensions: [pg_trgm] } }",
  );
  await cli.runJson("apply", "-f", manifest, "--yes");
  shop = await cli.databases("show", "shop");
  expect(shop.writes?.state).toBe("accepted");
  await rowsOf(shop.urls[0] ?? "", "CREATE TABLE entries (key text PRIMARY KEY)");
  const writing = new AbortController();
  const writer = writeUntil(writing.signal);
  stack.defer(() => (writing.abort(), writer));
}, 120_000);
afterAll(() => stack.disposeAsync());

async function expectNoWriteLost(): Promise<void> {
  const count = acknowledged.length;
  await vi.waitFor(() => expect(acknowledged.length).toBeGreaterThan(count), LONG);
  const expected = [...acknowledged];
  const stored = new Set((await rowsOf(shop.urls[0] ?? "", "SELECT key FROM entries")).flat());
  expect(expected.filter((key) => !stored.has(key))).toEqual([]);
}

test("limits rise, fall, and do both at once, and every replica ends with them", async () => {
  const limits = "SELECT current_setting('max_connections'), current_setting('max_locks_per_transaction')";
  for (const values of [
    ["200", "64"],
    ["50", "64"],
    ["120", "32"],
  ] as const) {
    await cli.databases(
      "change",
      "shop",
      `max_connections=${values[0]}`,
      `max_locks_per_transaction=${values[1]}`,
    );
    expect(await onReplicas(limits)).toEqual([values, values, values]);
    await expectNoWriteLost();
  }
  const logs = await Promise.all(
    shop.nodes.map(({ host }) => cli.run("logs", "shop", "--on", host, "--lines", "1000")),
  );
  expect(logs.map(({ out }) => out)).toEqual(
    logs.map(() => expect.stringContaining("database system is ready")),
  );
  // A standby logs this when its primary gets a higher limit than it has.
  expect(logs.map(({ out }) => out).join("")).not.toContain("insufficient parameter settings");
}, 180_000);

test("the memory rolls", async () => {
  await cli.databases("change", "shop", "--memory", "512M");
  expect(await onReplicas("SHOW shared_buffers")).toEqual([["128MB"], ["128MB"], ["128MB"]]);
  await expectNoWriteLost();
}, 120_000);

test("the disk, an extension, an option that the server reloads and a needless upgrade restart nothing", async () => {
  const before = await onReplicas("SELECT pg_postmaster_start_time()");
  await cli.databases("change", "shop", "--disk", "2G", "--extensions", "pg_trgm,hstore", "work_mem=7MB");
  const query = "SELECT current_setting('work_mem'), similarity('a', 'a'), 'a=>1'::hstore -> 'a'";
  const row = ["7MB", 1, "1"];
  await vi.waitFor(async () => expect(await onReplicas(query)).toEqual([row, row, row]), LONG);
  await cli.runJson(...mentioned("muster databases upgrade shop").split(" ").slice(1));
  expect(await onReplicas("SELECT pg_postmaster_start_time()")).toEqual(before);
}, 120_000);
