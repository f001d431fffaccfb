import { readdir, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { createClient } from "redis";
import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { syncStatusOf } from "#shared/databases/sync-status.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { HostedInstance } from "./hosted-database-fixture.ts";
import { RedisServer } from "./redis-server-fixture.ts";

const MIB = 2 ** 20;
const LONG = { timeout: 30_000, interval: 50 };
const ADMIN = { name: "operator", password: "kept-by-the-operator", role: "admin" } as const;
const DESIRED = { user: APPLICATION, replUser: null, logins: [ADMIN], cfg: {}, replicaSet: null };
const LIMIT = "client-output-buffer-limit";

let stack: AsyncDisposableStack;
beforeEach(() => {
  stack = new AsyncDisposableStack();
});
afterEach(() => stack.disposeAsync());

/** Starts a Redis with muster's own command. */
async function startOwn(cfg: Record<string, unknown>, before?: (workDir: string) => Promise<void>) {
  const port = await freePort();
  const hosted = stack.use(await HostedInstance.start({ listen: { address: "127.0.0.1", port } }, before));
  const configure = (cfg: Record<string, unknown>) => hosted.engine.configure({ ...DESIRED, cfg });
  await vi.waitFor(() => configure(cfg), LONG);
  const client = createClient({ RESP: 2, url: `redis://${ADMIN.name}:${ADMIN.password}@127.0.0.1:${port}` });
  await client.on("error", () => {}).connect();
  stack.defer(() => client.destroy());
  const option = async (name: string) => (await client.configGet(name))[name];
  return { hosted, client, configure, option };
}

test("the buffers follow the memory limit, unless the operator sets them", async () => {
  const { configure, option } = await startOwn({ maxmemory: "2gb" });
  expect(await option("repl-backlog-size")).toBe(String(64 * MIB));
  const sized = `normal 0 0 0 slave ${1024 * MIB} ${1024 * MIB} 60 pubsub`;
  await configure({ maxmemory: "2gb", [LIMIT]: "pubsub 3 2 1" });
  expect(await option(LIMIT)).toBe(`${sized} 3 2 1`);
  await configure({ maxmemory: "2gb", [LIMIT]: "replica 3 2 1", "repl-backlog-size": "100mb" });
  expect(await option(LIMIT)).toContain("slave 3 2 1");
  expect(await option("repl-backlog-size")).toBe(String(100 * MIB));
  await configure({ maxmemory: "2gb" });
  expect(await option(LIMIT)).toBe(`${sized} 33554432 8388608 60`);
  expect(await option("repl-backlog-size")).toBe(String(64 * MIB));
});

test("a nearly full database gets a larger backlog only once it has room", async () => {
  const cfg = { maxmemory: "128mb", appendonly: "no" };
  const { client, configure, option } = await startOwn({ ...cfg, "repl-backlog-size": "1mb" });
  for (let key = 0; key < 122; key += 1) await client.setRange(String(key), MIB - 100, "x");
  await configure(cfg);
  expect(await option("repl-backlog-size")).toBe(String(MIB));
  await client.sendCommand(["FLUSHDB", "SYNC"]);
  await configure(cfg);
  expect(await option("repl-backlog-size")).toBe(String(4 * MIB));
});

test("by default, Redis takes periodic snapshots only without an append-only file", async () => {
  const { configure, option } = await startOwn({});
  for (const [cfg, save] of [
    [{}, ""],
    [{ save: "900 1" }, "900 1"],
    [{ appendonly: false }, "3600 1 300 100 60 10000"],
    [{ appendonly: false, save: "" }, ""],
  ] as const) {
    await configure(cfg);
    expect(await option("save")).toBe(save);
  }
});

test("a restart removes Redis's unfinished files, but the first start does not", async () => {
  const names = ["temp-1.rdb", "temp-1700000000.1.rdb", "temp-mine.rdb", "temp-rewriteaof-bg-1.aof"];
  const { hosted } = await startOwn({}, async (workDir) => {
    for (const name of names) await writeFile(join(workDir, name), "");
  });
  const left = async () => (await readdir(hosted.workDir)).filter((name) => names.includes(name)).toSorted();
  expect(await left()).toEqual(names);
  await hosted.restart();
  await vi.waitFor(() => hosted.engine.report(), LONG);
  expect(await left()).toEqual(["temp-mine.rdb"]);
});

test("a Redis with another command keeps its own options", async () => {
  const server = stack.use(await RedisServer.start({ lines: ["save 900 1"] }));
  await server.engine.configure({ ...DESIRED, cfg: { maxmemory: "2gb", appendonly: "yes" } });
  expect(await server.option("save")).toBe("900 1");
  expect(await server.option(LIMIT)).toContain(`slave ${256 * MIB} `);
});

test("a sync that overflows the primary's buffer reports its restarts, their cause, and then its progress", async () => {
  const lines = [
    `${LIMIT} replica 1mb 0 0`,
    "repl-backlog-size 1mb",
    "rdbcompression no",
    "repl-diskless-sync yes",
  ];
  const primary = stack.use(await RedisServer.start({ lines: [...lines, "rdb-key-save-delay 100000"] }));
  const replica = stack.use(await RedisServer.start({ lines }));
  await primary.send(["EVAL", "for key = 1, 1000 do redis.call('setrange', key, 10000, 'x') end", "0"]);
  const status = async () =>
    syncStatusOf(await replica.engine.report(), undefined, await primary.engine.report());
  expect(await status()).toBeNull();
  await replica.send(["REPLICAOF", ...primary.self.address.split(":")]);
  await vi.waitFor(async () => {
    const sync = await status();
    if ((sync?.bytes ?? 0) > 30_000) await primary.send(["SET", "hot", "x".repeat(3 * MIB)]);
    expect(sync?.restarts).toBeGreaterThan(1);
    expect(sync?.restart_reason).toContain(`${LIMIT} of 1.0 MiB`);
  }, LONG);

  await replica.send(["CONFIG", "SET", "key-load-delay", "1000"]);
  await primary.send(["CONFIG", "SET", "rdb-key-save-delay", "0"]);
  await primary.send(["CLIENT", "KILL", "TYPE", "replica"]);
  await vi.waitFor(
    async () => expect((await status())?.summary).toMatch(/^loading, [1-9]\d% of 12\.\d MiB/),
    LONG,
  );
  await vi.waitFor(
    async () => expect(await primary.engine.report()).not.toHaveProperty("overflowedLimitBytes"),
    LONG,
  );
  expect(await status()).toBeNull();
});
