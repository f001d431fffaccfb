import { appendFile, readdir, readFile, stat, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import type { DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { redisStateFile } from "#agent/databases/engines/redis/local-state.ts";
import { prepareStart } from "#agent/databases/engines/redis/startup-config.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { mountSmallDisk } from "#test/support/small-disk.ts";
import { RedisServer } from "./redis-server-fixture.ts";

const DESIRED: DesiredEngineState = { user: APPLICATION, replUser: null, cfg: {}, replicaSet: null };
const LONG = { timeout: 30_000 };
const KEYS = 40;
const defaults = { appendonly: "yes" };

async function newestPart(directory: string): Promise<string> {
  const parts = await readdir(join(directory, "appendonlydir"));
  return join(
    directory,
    "appendonlydir",
    parts.toSorted().findLast((name) => name.endsWith(".incr.aof")) ?? "",
  );
}

describe("the append-only file", () => {
  let servers: AsyncDisposableStack;
  let one: RedisServer;

  beforeEach(async () => {
    servers = new AsyncDisposableStack();
    one = servers.use(await RedisServer.start({ defaults }));
    for (let n = 0; n < KEYS; n += 1) await one.send(["SET", `old:${n}`, "x"]);
    await one.send(["SAVE"]);
  });

  afterEach(() => servers.disposeAsync());

  const inFile = async () => /^appendonly (\w+)$/m.exec(await readFile(one.file, "utf8"))?.[1] ?? "no";
  const untilAppendOnly = (value: "yes" | "no") =>
    vi.waitFor(async () => {
      await one.engine.report();
      expect([await one.option("appendonly"), await inFile()]).toEqual([value, value]);
    }, LONG);
  /** Enables the AOF, writes a key and kills Redis. Returns the newest AOF part and its size. */
  const killWithAof = async () => {
    await one.engine.configure(DESIRED);
    await untilAppendOnly("yes");
    await one.write("new", "x");
    await one.kill();
    const directory = dirname(one.file);
    const newest = await newestPart(directory);
    const { size } = await stat(newest);
    return { directory, newest, size };
  };
  const crash = async () => {
    await one.kill();
    await one.restart();
    await one.reopen(); // Reconnect, because a forked Redis child that is still saving keeps the old connections open.
  };

  test("that syncs each write is in the config file as soon as Redis is configured", async () => {
    await one.engine.configure({ ...DESIRED, cfg: { appendfsync: "always" } });
    expect(await inFile()).toBe("yes");
  });

  test("is enabled on an RDB-only Redis, after which a crash loses nothing", async () => {
    expect(await one.engine.configure(DESIRED)).toContain("appendonly");
    expect(await one.engine.configure(DESIRED)).toEqual([]);
    await untilAppendOnly("yes");
    await one.write("new", "x");
    await crash();
    expect([await one.read("new"), await one.read("old:0")]).toEqual(["x", "x"]);
  });

  test("is truncated to drop trailing zeros and a partial command after a power cut", async () => {
    const { directory, newest, size } = await killWithAof();
    await appendFile(newest, "*3\r\n$3\r\nSET\r\n");
    await appendFile(newest, Buffer.alloc(9000));
    expect(await prepareStart(one.file, directory, redisStateFile(one.localStatePath))).toEqual([]);
    await one.restart();
    await one.reopen();
    expect([await one.read("new"), await one.read("old:0")]).toEqual(["x", "x"]);
    expect((await stat(newest)).size).toBe(size);
  });

  test("is truncated at a zero-filled hole only after Redis has rejected it", async () => {
    const { directory, newest, size } = await killWithAof();
    await appendFile(newest, Buffer.alloc(4096));
    await appendFile(newest, "*3\r\n$3\r\nSET\r\n$5\r\nnewer\r\n$1\r\nx\r\n");
    await prepareStart(one.file, directory, redisStateFile(one.localStatePath));
    expect((await stat(newest)).size).toBeGreaterThan(size);
    const logLine = `1:M 21 Dec 2026 09:28:57.202 # Bad file format reading the append only file ${newest}: make a backup`;
    await writeFile(join(directory, "output.log"), `${logLine}\n`);
    await prepareStart(one.file, directory, redisStateFile(one.localStatePath));
    expect((await stat(newest)).size).toBe(size);
    await one.restart();
    await one.reopen();
    expect([await one.read("new"), await one.read("old:0")]).toEqual(["x", "x"]);
  });

  test("loses no saved data in a crash during its initial rewrite", async () => {
    await one.send(["CONFIG", "SET", "rdb-key-save-delay", "100000"]);
    await one.engine.configure(DESIRED);
    await one.engine.configure({ ...DESIRED, cfg: { hz: 20 } });
    expect([await one.option("appendonly"), await inFile()]).toEqual(["yes", "no"]);
    await crash();
    expect(await one.send(["DBSIZE"])).toBe(KEYS);
    await one.engine.configure(DESIRED);
    await untilAppendOnly("yes");
    await crash();
    expect(await one.send(["DBSIZE"])).toBe(KEYS);
  });

  test.skipIf(process.getuid?.() !== 0)(
    "is not enabled without enough disk space, and a warning is reported",
    async () => {
      await using disk = await mountSmallDisk("3m");
      const small = servers.use(await RedisServer.start({ lines: [`dir ${disk.path}`], defaults }));
      await small.send(["SET", "old", "x".repeat(2_000_000)]);
      await small.send(["CONFIG", "SET", "rdbcompression", "no"]);
      await small.send(["SAVE"]);
      await small.engine.configure(DESIRED);
      expect(await small.option("appendonly")).toBe("no");
      const warning = expect.stringMatching(/^append-only file: .* needs another \d+ MiB of free space/);
      expect(await small.engine.report()).toMatchObject({ takesWrites: true, warning });
      await small.write("new", "x");
    },
  );

  test("is disabled on request, after all data has been saved to an RDB file", async () => {
    await one.engine.configure(DESIRED);
    await untilAppendOnly("yes");
    await one.write("new", "x");
    await one.engine.configure({ ...DESIRED, cfg: { appendonly: false } });
    await untilAppendOnly("no");
    await crash();
    expect([await one.read("new"), await one.read("old:0")]).toEqual(["x", "x"]);
  });
});
