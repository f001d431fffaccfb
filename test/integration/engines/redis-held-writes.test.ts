import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { CLOSED, RedisServer, TESTER } from "./redis-server-fixture.ts";
import { splitAddress } from "#agent/databases/engines/address.ts";
import { LeaseEnforcer } from "#agent/databases/engines/redis/lease-enforcer.ts";

// Clients such as Celery exit on NOREPLICAS. While the primary changes, their writes wait or their connections close.

const REPLICATION = { name: "copier", password: "kept-by-the-copier" };
const LONG = { timeout: 30_000 };
const LAG = "min-replicas-max-lag";

let stack: AsyncDisposableStack;
let one: RedisServer;
let two: RedisServer;

const lease = (term: number, ms = 60_000) => ({ term, untilMs: uptimeMs() + ms });
const promote = (redis: RedisServer, term: number, after: string | null = null) =>
  redis.engine.promote({ after, timeoutMs: LONG.timeout, lease: lease(term) });
const configure = (redis: RedisServer, primary: RedisServer) =>
  redis.engine.configure({
    user: APPLICATION,
    replUser: REPLICATION,
    cfg: { [LAG]: 7 },
    replicaSet: { uuid: "s", master: primary.self, peers: [(redis === one ? two : one).self] },
  });
const untilBlocked = (redis: RedisServer, count: number) =>
  vi.waitFor(async () => expect(await redis.blockedClients()).toBe(count), LONG);
const outcomeOf = (redis: RedisServer, ...command: string[]) =>
  redis.send(command, APPLICATION).catch(String);

async function expectReplication(from: RedisServer, to: RedisServer): Promise<void> {
  await from.write("from", from.self.uuid);
  await vi.waitFor(async () => expect(await to.read("from")).toBe(from.self.uuid), LONG);
}

async function letLeaseLapse(): Promise<void> {
  await one.watchdog.send(lease(1, 0));
  await vi.waitFor(async () => expect(await one.isFenced()).toBe(true), LONG);
}

beforeEach(async () => {
  stack = new AsyncDisposableStack();
  [one, two] = [stack.use(await RedisServer.start()), stack.use(await RedisServer.start())];
  for (const redis of [one, two]) {
    await configure(redis, one);
    await redis.startWatchdog();
    if (redis === one) await promote(one, 1);
  }
  await expectReplication(one, two);
});
afterEach(() => stack.disposeAsync());

test("the watchdog does not end the pause of a primary's hold", async () => {
  await one.engine.fenceWrites();
  const { host, port } = splitAddress(one.self.address);
  const access = { login: TESTER, tls: null, renamed: {} };
  const target = { host, port: Number(port), ...access, runId: null, replicaLag: "7", confirmsWrites: false };
  await new LeaseEnforcer({ log() {}, isAlone: () => false, onChange() {} }, target).unpause();
  // Saving the config restores this value, so the pause that goes with it must last too.
  expect(await one.send(["CONFIG", "GET", LAG])).toEqual([LAG, "0"]);
  void outcomeOf(one, "SET", "a", "1");
  await untilBlocked(one, 1);
});

test("in a switchover, the former primary's clients wait and are then disconnected", async () => {
  const worker = outcomeOf(one, "BRPOP", "jobs", "0");
  await untilBlocked(one, 1);
  const position = await one.engine.fenceWrites();
  await configure(one, one);
  const writer = outcomeOf(one, "SET", "a", "1");
  await untilBlocked(one, 2);
  expect(await one.read("a")).toBeNull();
  await promote(two, 2, position);
  await configure(one, two);
  for (const outcome of [worker, writer]) expect(await outcome).toMatch(CLOSED);
  await expectReplication(two, one);
  expect([await one.option(LAG), await two.option(LAG), await one.read("a")]).toEqual(["7", "7", null]);
});

test("a write that reaches the new primary before its lease succeeds", async () => {
  const position = await one.engine.fenceWrites();
  let early: Promise<unknown> | undefined;
  vi.spyOn(two.watchdog, "send").mockImplementationOnce(async (granted) => {
    early = outcomeOf(two, "SET", "a", "1");
    await untilBlocked(two, 1);
    await two.watchdog.send(granted);
  });
  await promote(two, 2, position);
  expect(await early).toBe("OK");
});

test("a promotion that failed after ending replication can be repeated", async () => {
  const position = await one.engine.fenceWrites();
  vi.spyOn(two.watchdog, "send").mockRejectedValueOnce(new Error("no watchdog"));
  await expect(promote(two, 2, position)).rejects.toThrow("no watchdog");
  await promote(two, 2, position);
  await configure(one, two);
  await expectReplication(two, one);
});

test("after a lapsed lease, reconnecting clients are disconnected again or wait for the renewal", async () => {
  await letLeaseLapse();
  expect(await outcomeOf(one, "SET", "a", "1")).toMatch(CLOSED);
  await one.watchdog.send(lease(1));
  const waiting = outcomeOf(one, "INCR", "a");
  await vi.waitFor(async () => expect(await one.send(["CLIENT", "LIST"])).toContain("cmd=incr"), LONG);
  await one.engine.renewLease(lease(1));
  expect([await waiting, await one.option(LAG)]).toEqual([1, "7"]);
});

test("a shorter pause does not end a hold", async () => {
  await letLeaseLapse();
  await one.send(["CLIENT", "PAUSE", "1", "WRITE"]);
  expect(await outcomeOf(one, "SET", "a", "1")).toMatch(CLOSED);
});

test("a primary that crashes during a hold restarts fenced", async () => {
  await one.engine.fenceWrites();
  await configure(one, one);
  await one.kill();
  await one.restart();
  await expect(one.write("a", "1")).rejects.toThrow("NOREPLICAS");
});

test("a fence that reaches a replica does not stop its replication", async () => {
  await using reader = await two.connect(APPLICATION);
  await two.watchdog.send(lease(1, 0));
  await vi.waitUntil(() => !reader.client.isReady, LONG);
  await one.write("a", "1");
  await vi.waitFor(async () => expect(await two.read("a")).toBe("1"), LONG);
});

test("writes resume when a released agent lifts the fence after a downgrade", async () => {
  await letLeaseLapse();
  await one.send(["CONFIG", "SET", "min-replicas-to-write", "0"]);
  expect(await outcomeOf(one, "SET", "a", "1")).toBe("OK");
});
