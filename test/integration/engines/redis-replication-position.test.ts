import { randomBytes } from "node:crypto";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import type { ReportOf } from "#shared/model/engine-status.ts";
import type { Login, DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { RedisServer } from "./redis-server-fixture.ts";
import { EXTRA_REDIS_VERSIONS } from "#test/support/engine-versions.ts";

const REPLICATION: Login = { name: "copier", password: "kept-by-the-copier" };
const NEWER = EXTRA_REDIS_VERSIONS.find(({ name }) => name.startsWith("redis-8"));
const LONG = { timeout: 40_000, interval: 200 };
const AT_ONCE = { after: null, timeoutMs: 0 };
/** With these options a position counts as durable at once, instead of after five seconds. */
const SYNCED_AOF = ["appendonly yes", "appendfsync always"];

describe("the replication position of a restarted Redis", () => {
  let stack: AsyncDisposableStack;
  let one: RedisServer;
  let two: RedisServer;

  beforeEach(() => {
    stack = new AsyncDisposableStack();
  });

  afterEach(() => stack.disposeAsync());

  const specOf = (primary: RedisServer, other: RedisServer): DesiredEngineState => ({
    user: APPLICATION,
    replUser: REPLICATION,
    cfg: {},
    replicaSet: { uuid: "s", master: primary.self, peers: [other.self] },
  });

  const form = async (lines: readonly string[]): Promise<void> => {
    one = stack.use(await RedisServer.start({ lines }));
    two = stack.use(await RedisServer.start({ lines }));
    await one.engine.configure(specOf(one, two));
    await one.engine.promote(AT_ONCE);
    await two.engine.configure(specOf(one, one));
    await one.write("first", "x");
    await vi.waitFor(async () => expect(await two.read("first")).toBe("x"), LONG);
  };

  const crash = async (server: RedisServer): Promise<ReportOf<"redis">> => {
    await server.kill();
    await server.restart();
    await server.reopen();
    return server.engine.report();
  };

  test("is unknown while Redis loads its data, and correct afterwards", async () => {
    await form([...SYNCED_AOF, "key-load-delay 100000", "loading-process-events-interval-bytes 1024"]);
    await one.send(["SAVE"]);
    for (let key = 0; key < 15; key += 1) await one.write(`k${key}`, randomBytes(2048).toString("hex"));
    await one.send(["BGREWRITEAOF"]);
    const { position } = await one.engine.report();
    await vi.waitFor(async () => {
      await one.engine.report();
      expect(await one.readPositionFile()).toContain(`"position":"${position}"`);
      expect(await one.send(["INFO"])).toContain("aof_rewrite_in_progress:0");
    }, LONG);
    await one.kill();
    const loaded = one.restart();
    await vi.waitFor(async () => expect((await one.engine.report()).history).toEqual([]), LONG);
    await loaded;
    expect(await one.engine.report()).toMatchObject({ position, restored: true });
  });

  // Skipped where .ci/setup has found no Redis 8.
  test.skipIf(NEWER === undefined)("is void after a full sync that Redis could not read", async () => {
    await form(SYNCED_AOF);
    await vi.waitFor(async () => expect(await two.engine.report()).not.toHaveProperty("lacksAof"), LONG);
    const newer = stack.use(await RedisServer.start({ program: `${NEWER?.directory}/redis-server` }));
    await newer.engine.configure(specOf(newer, two));
    await newer.engine.promote(AT_ONCE);
    await two.engine.configure(specOf(newer, one));
    const emptied = { isEmptied: true, history: [], position: ":0" };
    await vi.waitFor(async () => expect(await two.engine.report()).toMatchObject(emptied), LONG);
    await expect(two.engine.promote(AT_ONCE)).rejects.toThrow("loading");
    await newer.kill();
    await crash(two);
    expect(await two.read("first")).toBe("x");
  });

  test("with an AOF, is the last position known to be on disk", async () => {
    await form(["appendonly yes"]);
    const { position } = await one.engine.report();
    const fromMs = Date.now();
    await two.kill();
    await vi.waitFor(async () => {
      await one.engine.report();
      expect(await one.readPositionFile()).toContain(`"position":"${position}"`);
    }, LONG);
    await one.write("second", "x");
    const written = (await one.engine.report()).position;
    const report = await crash(one);
    expect(report).toMatchObject({ position, restored: true, takesWrites: false });
    expect(ENGINES.redis.comparator.reaches(report.atMost ?? "", written)).toBe(true);
    expect(report.history).toContain(position.split(":")[0]);
    expect(report.dataAt).toBeGreaterThanOrEqual(fromMs - 1000);
    expect(await one.read("second")).toBe("x");
    expect(await one.engine.fenceWrites()).toBeNull();
    // The position survives a second crash and an agent restart.
    expect(await crash(one)).toMatchObject({ position, restored: true, atMost: report.atMost });

    await one.engine.configure(specOf(one, two));
    await one.engine.promote({ after: position, timeoutMs: 0 });
    await one.write("third", "x");
    expect(await one.engine.report()).not.toHaveProperty("restored");
    await two.restart();
    await two.engine.configure(specOf(one, one));
    await vi.waitFor(async () => expect(await two.read("third")).toBe("x"), LONG);
    expect(await two.engine.report()).not.toHaveProperty("restored");
  });

  test("is also restored on a replica whose primary is down", async () => {
    await form(SYNCED_AOF);
    const { position } = await one.engine.report();
    await vi.waitFor(async () => {
      await two.engine.report();
      expect(await two.readPositionFile()).toContain(`"position":"${position}"`);
    }, LONG);
    await one.kill();
    expect(await crash(two)).toMatchObject({ position, restored: true });
    expect(await two.read("first")).toBe("x");
    // Once the replica syncs from a primary with data, Redis reports its own position again.
    await one.restart();
    await one.reopen();
    await one.engine.configure(specOf(one, two));
    await one.engine.promote(AT_ONCE);
    await vi.waitFor(async () => expect(await two.engine.report()).not.toHaveProperty("restored"), LONG);
  });

  test("has an upper bound that ranks nodes even just after a write", async () => {
    await form(["appendonly yes"]);
    await vi.waitFor(async () => {
      const [{ position }] = await Promise.all([one.engine.report(), two.engine.report()]);
      for (const server of [one, two]) expect(await server.readPositionFile()).toContain(position);
    }, LONG);
    await two.kill();
    await one.write("second", "x".repeat(100));
    await one.kill();
    const [less, more] = [await crash(two), await crash(one)];
    const { reaches } = ENGINES.redis.comparator;
    expect([less.restored, more.restored]).toEqual([true, true]);
    expect(reaches(more.atMost ?? "", less.atMost ?? "-")).toBe(true);
    expect(reaches(less.atMost ?? "", more.atMost ?? "-")).toBe(false);
  });

  test("without an AOF, is that of the last RDB save", async () => {
    await form(["appendonly no"]);
    await one.send(["SAVE"]);
    const { position } = await one.engine.report();
    await one.write("second", "x");
    expect(await crash(one)).toMatchObject({ position, restored: true });
    expect(await one.read("second")).toBeNull();
    expect(await one.engine.fenceWrites()).toBe(position);
  });

  test("is unknown once the data files are deleted", async () => {
    await form(SYNCED_AOF);
    const { position } = await one.engine.report();
    await vi.waitFor(async () => {
      await one.engine.report();
      expect(await one.readPositionFile()).toContain(`"position":"${position}"`);
    }, LONG);
    await one.kill();
    await one.removeData();
    const report = await crash(one);
    expect(report).not.toHaveProperty("restored");
    expect(report).not.toHaveProperty("history");
  });
});
