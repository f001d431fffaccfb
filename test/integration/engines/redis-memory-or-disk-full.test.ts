import { appendFile, rm } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import type { Login, DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { ENGINE_LEASE_MS, ENGINE_FENCE_MS } from "#shared/lib/limits.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { mountSmallDisk } from "#test/support/small-disk.ts";
import { RedisServer } from "./redis-server-fixture.ts";

const REPLICATION: Login = { name: "copier", password: "kept-by-the-copier" };
const LONG = { timeout: 30_000 };
const AT_ONCE = { after: null, timeoutMs: 0 };
const VALUE = "x".repeat(30_000);

describe("a primary", () => {
  let stack: AsyncDisposableStack;

  beforeEach(() => {
    stack = new AsyncDisposableStack();
  });

  afterEach(() => stack.disposeAsync());

  /** Configures a replica set with the first server as its primary. */
  const form = async (
    set: readonly [RedisServer, RedisServer],
    cfg: DesiredEngineState["cfg"],
  ): Promise<void> => {
    const [primary] = set;
    for (const one of set) {
      const peers = set.filter((other) => other !== one).map(({ self }) => self);
      const replicaSet = { uuid: "s", master: primary.self, peers };
      await one.engine.configure({ user: APPLICATION, replUser: REPLICATION, cfg, replicaSet });
    }
  };

  const fill = async (one: RedisServer): Promise<unknown> => {
    for (let n = 0; n < 1000; n += 1) {
      const error = await one.write(`big:${n}`, VALUE).then(
        () => null,
        (thrown: unknown) => thrown,
      );
      if (error !== null) return error;
    }
    return null;
  };

  // Client and replication buffers count as used memory and shrink later, so Redis may have room again after its first refusal.
  const fillUntilReported = (one: RedisServer, reason: string) =>
    vi.waitFor(async () => {
      expect(String(await fill(one))).toContain(reason);
      const { refuses, isMemoryFull = false } = await one.engine.report();
      expect([refuses, isMemoryFull]).toEqual([expect.stringContaining(reason), reason === "OOM"]);
    }, LONG);

  const handOver = async (from: RedisServer, to: RedisServer): Promise<void> => {
    const after = await from.engine.fenceWrites();
    expect(after).not.toBeNull();
    await expect(from.write("small", "x")).rejects.toThrow();
    await to.engine.promote({ after, timeoutMs: 30_000 });
  };

  test("can be switched over when out of memory, and deleting keys restores writes", async () => {
    const one = stack.use(await RedisServer.start());
    const two = stack.use(await RedisServer.start());
    const cfg = { maxmemory: "6mb", "maxmemory-policy": "noeviction" };
    await form([one, two], cfg);
    await one.engine.promote(AT_ONCE);
    await fillUntilReported(one, "OOM");
    expect(
      await one.engine.configure({
        user: APPLICATION,
        replUser: REPLICATION,
        cfg: { ...cfg, hz: 20 },
        replicaSet: null,
      }),
    ).toContain("hz");
    await form([one, two], cfg);
    await one.engine.promote(AT_ONCE);
    await handOver(one, two);
    await form([two, one], cfg);
    expect(String(await fill(two))).toContain("OOM");
    for (let n = 0; n < 10; n += 1) await two.send(["DEL", `big:${n}`]);
    await two.write("new", "x");
    await vi.waitFor(async () => expect(await one.read("new")).toBe("x"), LONG);
    expect(await two.engine.report()).not.toHaveProperty("refuses");
    await one.restart();
    await expect(one.write("late", "x")).rejects.toThrow();
  });

  test.skipIf(process.getuid?.() !== 0)("can be switched over when its disk is full", async () => {
    const disk = stack.use(await mountSmallDisk("8m"));
    const one = stack.use(
      await RedisServer.start({
        parentDirectory: disk.path,
        lines: ["appendonly yes", "auto-aof-rewrite-percentage 0"],
      }),
    );
    const two = stack.use(await RedisServer.start());
    await form([one, two], {});
    await one.engine.promote(AT_ONCE);
    await fillUntilReported(one, "MISCONF");
    await expect(appendFile(join(disk.path, "rest"), Buffer.alloc(2 ** 20))).rejects.toThrow("ENOSPC");
    await handOver(one, two);
    await two.write("new", "x");
  });

  test.skipIf(process.getuid?.() !== 0)("resumes writes once space is freed on its full disk", async () => {
    const disk = stack.use(await mountSmallDisk("8m"));
    const filler = join(disk.path, "filler");
    await appendFile(filler, Buffer.alloc(4 * 2 ** 20));
    const lines = ["appendonly yes", "auto-aof-rewrite-percentage 0"];
    const one = stack.use(await RedisServer.start({ parentDirectory: disk.path, lines }));
    await form([one, one], {});
    await one.startWatchdog();
    const lease = () => ({ term: 1, untilMs: uptimeMs() + ENGINE_LEASE_MS - ENGINE_FENCE_MS });
    await one.engine.promote({ ...AT_ONCE, lease: lease() });
    const over = new AbortController();
    const renewLease = async () => {
      while (!over.signal.aborted) {
        await one.engine.renewLease(lease()).catch(() => {});
        await pause(200);
      }
    };
    const renewing = renewLease();
    expect(String(await fill(one))).toContain("MISCONF");
    await pause(2 * ENGINE_LEASE_MS); // The injected fault: the disk stays full for longer than a lease.
    await rm(filler);
    await vi.waitFor(() => one.write("new", "x"), LONG);
    over.abort();
    await renewing;
  });
});
