import { readFile, stat } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import { AdminConsole } from "#agent/databases/engines/tarantool/admin-console.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { writeEverywhere } from "#test/support/fleet/split-brain-check.ts";
import { SET, TestHosts, type TestHost } from "./database-hosts-fixture.ts";
import { UnmanagedRedis } from "./unmanaged-redis-fixture.ts";
import { TarantoolClient, RedisClient, type TestClient } from "./database-clients.ts";

const LONG = { timeout: 40_000, interval: 100 };
const ENGINES = ["tarantool", "redis"] as const;

const startClient = async (engine: (typeof ENGINES)[number]): Promise<TestClient> =>
  engine === "redis" ? new RedisClient(APPLICATION) : TarantoolClient.start(APPLICATION);

describe.each([
  ["tarantool", { readahead: 32_640 }],
  ["redis", { "maxmemory-samples": 7 }],
] as const)("three hosts with %s", (engine, option) => {
  let stack: AsyncDisposableStack;
  let all: TestHosts;
  let client: TestClient;
  let [a, b, c] = [] as unknown as [TestHost, TestHost, TestHost];

  beforeEach(async () => {
    stack = new AsyncDisposableStack();
    all = stack.use(await TestHosts.start(engine, 3));
    client = stack.use(await startClient(engine));
    [a, b, c] = all.hosts as [TestHost, TestHost, TestHost];
    await all.apply(a);
    await untilWritten(a, "formed");
    for (const host of [b, c]) await untilReplicated(host, "formed");
    await untilAllApplied();
  }, 60_000);
  afterEach(() => stack.disposeAsync(), 60_000);

  const untilWritten = (at: TestHost, key: string) =>
    vi
      .waitFor(() => client.write(at.address, key, "x"), LONG)
      .catch((error: unknown) => {
        throw new Error(
          `${String(error)}\n${all.hosts.map(({ log }) => JSON.stringify(log.lines.slice(-12), null, 1)).join("\n")}`,
        );
      });
  const untilReplicated = (at: TestHost, key: string) =>
    vi.waitFor(async () => expect(await client.read(at.address, key)).toBe("x"), LONG);

  test("an applied set has one primary, whose writes reach all replicas", async () => {
    await untilWritten(a, "first");
    for (const host of [b, c]) {
      await untilReplicated(host, "first");
      await expect(client.write(host.address, "second", "x")).rejects.toThrow();
    }
    for (const host of all.hosts) {
      await vi.waitFor(async () => {
        expect(await host.status()).toMatchObject({ uuid: host.uuid, applied: 1, error: null });
      }, LONG);
    }
  });

  /** Number of reconfiguration log lines per host that `changesSince` has already returned. */
  const seen = new Map<TestHost, number>();
  const changesSince = () =>
    all.hosts.map((host) => {
      const lines = host.log.matching("applied the configuration to a database");
      const before = seen.get(host) ?? 0;
      seen.set(host, lines.length);
      return lines.slice(before).flatMap(({ fields }) => (fields as { changed: string[] }).changed);
    });
  /** Waits until every database has applied the latest configuration version. */
  const untilAllApplied = () =>
    vi.waitFor(async () => {
      for (const host of all.hosts)
        expect(await host.status()).toMatchObject({
          applied: all.registry.state.nextConfigVersion - 1,
          error: null,
        });
    }, LONG);
  const primaries = async () => {
    const statuses = await Promise.all(all.hosts.map((host) => host.status()));
    return all.hosts.filter((_, at) => statuses[at]?.report?.takesWrites);
  };
  /** Waits for a writable primary, since a failover may be in progress on a busy machine. */
  const untilPrimary = () =>
    vi.waitFor(async () => {
      const [primary] = await primaries();
      if (primary === undefined) throw new Error("no database takes writes");
      return primary;
    }, LONG);

  const writeAtAll = () => {
    const acknowledgedBy: TestHost[] = [];
    const { stop } = writeEverywhere(
      all.hosts.map((host) => ({
        name: host.peer,
        write: async (key: string) => {
          await client.write(host.address, key, "x");
          acknowledgedBy.push(host);
        },
      })),
    );
    /** Waits until a host has acknowledged `count` more writes. */
    const untilAcknowledged = (at: TestHost, count = 25) => {
      const from = acknowledgedBy.length;
      const since = () => acknowledgedBy.slice(from).filter((host) => host === at);
      return vi.waitFor(() => expect(since().length).toBeGreaterThanOrEqual(count), LONG);
    };
    return { stop, untilAcknowledged };
  };

  test.runIf(engine === "tarantool")(
    "the application receives the applied version's sharding configuration",
    async () => {
      const run = (code: string) => {
        const program = `local result = loadstring(...)() return require('digest').base64_encode(require('json').encode({result}), {nowrap = true})`;
        return new AdminConsole(new SystemClock(), join(a.setting.workDir, "admin.sock")).run(
          program,
          [code, {}],
          10_000,
        );
      };
      await run("function muster_apply(cfg) heard = cfg end return true");
      await all.do({ type: "sharding.set", bucket_count: 30 });
      await all.apply(a);
      const storage = {
        bucket_count: 30,
        sharding: {
          [SET]: { replicas: { [a.uuid]: { master: true, name: "db-1" }, [b.uuid]: { name: "db-2" } } },
        },
      };
      await vi.waitFor(async () => expect(await run("return heard")).toMatchObject([{ storage }]), LONG);
      const file = join(a.setting.workDir, "sharding.json");
      await vi.waitFor(async () => {
        expect([JSON.parse(await readFile(file, "utf8"))]).toEqual(await run("return heard"));
      }, LONG);
      expect((await stat(file)).mode & 0o777).toBe(0o600);
    },
  );

  test("a version that changes one option reconfigures only one database", async () => {
    changesSince();
    await all.do({ type: "node.update", uuid: b.uuid, cfg: option });
    await all.apply(a);
    await untilAllApplied();
    expect(changesSince()).toEqual([[], Object.keys(option), []]);
  });

  test("restarting the agents neither reconfigures databases nor interrupts writes", async () => {
    changesSince();
    const writing = writeAtAll();
    await Promise.all(all.hosts.map((host) => host.stop()));
    await writing.untilAcknowledged(a, 3);
    for (const host of all.hosts) await host.start();
    await untilAllApplied();
    // Prove that nothing is rejected or reconfigured for a whole lease.
    await all.clock.sleep(ENGINE_LEASE_MS);
    expect((await writing.stop()).refused).toEqual(new Set([b.peer, c.peer]));
    expect(changesSince()).toEqual([[], [], []]);
    expect(await primaries()).toEqual([a]);
  });

  test("a switchover fences the old primary first and loses no acknowledged write", async () => {
    const writing = writeAtAll();
    await writing.untilAcknowledged(a);
    await all.apply(b);
    await vi.waitFor(async () => expect(await primaries()).toEqual([b]), LONG);
    await writing.untilAcknowledged(b);
    const { keys } = await writing.stop();
    await untilWritten(b, "switched");
    for (const host of all.hosts) {
      await untilReplicated(host, "switched");
      for (const key of keys) expect(await client.read(host.address, key), key).toBe("x");
    }
    await untilAllApplied();
  });

  test.each([["ends"], ["does not answer any more"]])("a primary that %s is replaced", async (how) => {
    const before = await untilPrimary();
    await untilWritten(before, how);
    for (const host of all.hosts) await untilReplicated(host, how);
    const writing = writeAtAll();
    await writing.untilAcknowledged(before);
    before.signal(how === "ends" ? "SIGKILL" : "SIGSTOP");
    const others = all.hosts.filter((host) => host !== before);
    await vi.waitFor(async () => {
      const [now] = await primaries();
      expect(others).toContain(now);
    }, LONG);
    const now = await untilPrimary();
    await untilWritten(now, `${how}, then`);
    for (const host of all.hosts) await untilReplicated(host, `${how}, then`);
    expect(await primaries()).toEqual([now]);
    await writing.untilAcknowledged(now, 40);
    await writing.stop();
  });

  test("a primary that loses its data is replaced instead of emptying its set", async () => {
    const before = await untilPrimary();
    await untilWritten(before, "kept");
    for (const host of all.hosts) await untilReplicated(host, "kept");
    before.loseData();
    await vi.waitFor(async () => {
      const [now] = await primaries();
      expect(all.hosts.filter((host) => host !== before)).toContain(now);
    }, LONG);
    const now = await untilPrimary();
    await untilWritten(now, "kept, too");
    for (const host of all.hosts) {
      await untilReplicated(host, "kept, too");
      await untilReplicated(host, "kept");
    }
  });

  test("without a quorum or a failsafe lease, writes stop at lease expiry and resume after recovery", async () => {
    const primary = await untilPrimary();
    const [other] = all.hosts.filter((host) => host !== primary) as [TestHost];
    all.mesh.cut([other.peer], [primary.peer]);
    all.registry.quorum = false;
    await pause(ENGINE_LEASE_MS); // The injected fault lasts for a whole lease.
    await expect(client.write(primary.address, "late", "x")).rejects.toThrow();
    all.registry.quorum = true;
    all.mesh.heal();
    await untilWritten(primary, "again");
  });

  test("a replica that is off does not replicate", async () => {
    const primary = await untilPrimary();
    const [active, other] = all.hosts.filter((host) => host !== primary) as [TestHost, TestHost];
    await all.apply(primary, {}, [other]);
    const off = async () => (await other.status()).report;
    await vi.waitFor(
      async () => expect(await off()).toMatchObject({ replication: [], takesWrites: false }),
      LONG,
    );
    await untilWritten(primary, "without it");
    await untilReplicated(active, "without it");
    expect(await client.read(other.address, "without it")).toBeNull();
    await all.apply(primary);
    await untilReplicated(other, "without it");
  });

  test("stopping the primary's agent promotes a replica, which the old primary then follows", async () => {
    const primary = await untilPrimary();
    await primary.stop();
    await expect(client.write(primary.address, "late", "x")).rejects.toThrow();
    const others = all.hosts.filter((host) => host !== primary);
    const elsewhere = () =>
      Promise.any(others.map(({ address }) => client.write(address, "without it", "x")));
    await vi.waitFor(elsewhere, LONG);
    await primary.start();
    await untilReplicated(primary, "without it");
  });
});

test("a clone of a primary on another host stays unconfigured and reports the duplicate uuid", async () => {
  await using stack = new AsyncDisposableStack();
  const all = stack.use(await TestHosts.start("tarantool", 2));
  const client = stack.use(await TarantoolClient.start(APPLICATION));
  const [a, b] = all.hosts as [TestHost, TestHost];
  await all.apply(a);
  await vi.waitFor(() => client.write(a.address, "first", "x"), LONG);
  const copy = await all.copy(a);
  expect(copy.uuid).toBe(a.uuid);
  const writing = writeEverywhere(
    [a, b, copy].map(({ peer, address }) => ({
      name: peer,
      write: (key: string) => client.write(address, key, "x"),
    })),
  );
  await vi.waitFor(
    async () =>
      expect((await copy.status()).error).toContain("tnt1.public.i has a database with the same uuid"),
    LONG,
  );
  await all.clock.sleep(ENGINE_LEASE_MS); // Prove that the clone is not promoted.
  expect((await copy.status()).report).toMatchObject({ configured: false, takesWrites: false });
  expect((await a.status()).report).toMatchObject({ takesWrites: true });
  const { refused } = await writing.stop();
  expect(refused).toEqual(new Set([b.peer, copy.peer]));
}, 90_000);

test("a Redis with existing data keeps it and reports why it cannot join", async () => {
  await using stack = new AsyncDisposableStack();
  const all = stack.use(await TestHosts.start("redis", 2, false));
  const [a, b] = all.hosts as [TestHost, TestHost];
  const anonymous = stack.use(new RedisClient(null));
  await vi.waitFor(() => anonymous.write(b.address, "old", "x"), LONG);
  await all.apply(a);
  await vi.waitFor(
    async () => expect((await b.status()).error).toMatch(/this replica has data that \S+ lacks/),
    LONG,
  );
  expect((await b.status()).report?.history).toHaveLength(1);
  const reader = stack.use(new RedisClient(APPLICATION));
  const read = () => reader.read(b.address, "old").catch(() => anonymous.read(b.address, "old"));
  expect(await read()).toBe("x");
});

// These tests overlap, because each mostly waits for the agent's timeouts.
describe.concurrent("a frozen database", () => {
  test.for(ENGINES)(
    "a %s replica that hangs is restarted",
    { timeout: 150_000 },
    async (engine, { expect }) => {
      await using all = await TestHosts.start(engine, 2);
      await using client = await startClient(engine);
      const [a, b] = all.hosts as [TestHost, TestHost];
      const replicate = async (key: string) => {
        await vi.waitFor(() => client.write(a.address, key, "x"), LONG);
        await vi.waitFor(async () => expect(await client.read(b.address, key)).toBe("x"), {
          ...LONG,
          timeout: 90_000,
        });
      };
      await all.apply(a);
      await replicate("before");
      await vi.waitFor(async () => expect(await b.status()).toMatchObject({ applied: 1, error: null }), LONG);
      b.signal("SIGSTOP");
      await replicate("while it hangs");
    },
  );

  test.for(ENGINES)("an unmanaged %s replicates and fails over", async (engine, { expect }) => {
    await using all = await TestHosts.start(engine, 2, false);
    await using client = await startClient(engine);
    const [a, b] = all.hosts as [TestHost, TestHost];
    await all.apply(a);
    await vi.waitFor(() => client.write(a.address, "k", "x"), LONG);
    await vi.waitFor(async () => expect(await client.read(b.address, "k")).toBe("x"), LONG);
    await expect(client.write(b.address, "k", "y")).rejects.toThrow();
    // The agent cannot kill an unmanaged primary, so failover waits for its lease to expire.
    a.signal("SIGSTOP");
    await vi.waitFor(() => client.write(b.address, "k", "z"), LONG);
    a.signal("SIGCONT");
    await vi.waitFor(async () => expect(await client.read(a.address, "k")).toBe("z"), LONG);
    await expect(client.write(a.address, "k", "y")).rejects.toThrow();
  });
});

test("a foreign Redis on a database's port is reported and not modified", async () => {
  await using stack = new AsyncDisposableStack();
  const all = stack.use(await TestHosts.start("redis", 1));
  const [a] = all.hosts as [TestHost];
  const anonymous = stack.use(new RedisClient(null));
  await all.apply(a);
  const client = stack.use(new RedisClient(APPLICATION));
  await vi.waitFor(() => client.write(a.address, "k", "x"), LONG);
  await a.stop();
  a.signal("SIGKILL");
  const others = stack.use(await UnmanagedRedis.start([], { port: a.setting.listen.port }));
  await a.start();
  await vi.waitFor(async () => {
    const error = expect.stringContaining(`is in use by redis-server (process ${others.pid} of`) as string;
    expect(await a.status()).toMatchObject({ report: null, error });
  }, LONG);
  await all.clock.sleep(ENGINE_LEASE_MS); // Prove that the foreign Redis is not fenced.
  await anonymous.write(a.address, "k", "theirs");
  expect(await readFile(join(others.directory, "redis.conf"), "utf8")).not.toContain("min-replicas");
});
