import { once } from "node:events";
import { connect, type Socket } from "node:net";

import { createClient } from "redis";
import { afterAll, afterEach, beforeAll, beforeEach, expect, test, vi } from "vitest";

import { FENCE_REPLICA_COUNT, REPLICAS_NEEDED } from "#agent/databases/engines/redis/options.ts";
import { ReplicaSetPort } from "#agent/databases/proxy/replica-set-listener.ts";
import type { Route } from "#shared/databases/proxy/control-messages.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { RedisServer } from "./redis-server-fixture.ts";
import { ClientTls } from "#agent/databases/proxy/client-tls.ts";

// Tests the proxy of a Redis replica set in `safe` mode, with a real primary and two replicas.

const ADDRESS = "127.0.0.1";
const LOGIN = { name: "tester", password: "kept-by-the-tester" };
/** Allows pub/sub on all channels, as agent/databases/engines/redis/acl-user-definitions.ts does for applications. */
const LINES = { lines: ["acl-pubsub-default allchannels"] };
const CLOSED = /Socket closed|ECONNRESET/;
const LONG = { timeout: 15_000, interval: 50 };

const stack = new AsyncDisposableStack();
let [primary, first, second]: RedisServer[] = [];
let port: number;
let set: ReplicaSetPort;

const route = (term: number): Route => ({
  replicaset: "set",
  port,
  target: { host: ADDRESS, port: portOf(primary as RedisServer) },
  term,
  safe: { replicas: 1, login: LOGIN },
});
const portOf = ({ self }: RedisServer): number => Number(self.address.split(":")[1]);

beforeAll(async () => {
  [primary, first, second] = [
    stack.use(await RedisServer.start(LINES)),
    stack.use(await RedisServer.start(LINES)),
    stack.use(await RedisServer.start(LINES)),
  ];
  for (const replica of [first, second]) await replica.send(["REPLICAOF", ADDRESS, String(portOf(primary))]);
  port = await freePort();
  set = new ReplicaSetPort({ admit: () => () => {}, onChange: () => {}, tls: new ClientTls() }, route(1));
  stack.defer(() => set.close());
  set.listen([ADDRESS]);
  await vi.waitFor(() => expect(set.report.trouble).toBeNull(), LONG);
});
afterAll(() => stack.disposeAsync());
// The replicas may still be syncing after the primary's start or restart.
beforeEach(async () => {
  const replication = async () => String(await primary?.send(["INFO", "replication"]));
  await vi.waitFor(async () => expect((await replication()).match(/state=online/g)).toHaveLength(2), LONG);
});
afterEach(() => {
  first?.thaw();
  second?.thaw();
});

const clientOf = async (RESP: 2 | 3) => {
  const socket = { host: ADDRESS, port, reconnectStrategy: false } as const;
  const client = createClient({ RESP, socket, username: LOGIN.name, password: LOGIN.password });
  client.on("error", () => {});
  await client.connect();
  return {
    client,
    [Symbol.dispose]() {
      if (client.isOpen) client.destroy();
    },
  };
};

test.each([2, 3] as const)("the proxy is transparent to a RESP%i client", async (version) => {
  using one = await clientOf(version);
  using other = await clientOf(version);
  const { client } = one;
  await client.flushAll();
  expect(await client.set("a", "1")).toBe("OK");
  const counted = Promise.all(Array.from({ length: 500 }, () => client.incr("n")));
  const read = Promise.all(Array.from({ length: 500 }, () => client.get("a")));
  expect(await counted).toEqual(Array.from({ length: 500 }, (_, n) => n + 1));
  expect(new Set(await read)).toEqual(new Set(["1"]));
  expect(await client.multi().set("b", "2").get("b").incr("n").exec()).toEqual(["OK", "2", 501]);
  expect(
    await client.eval("redis.call('SET', KEYS[1], '3') return redis.call('GET', KEYS[1])", { keys: ["c"] }),
  ).toBe("3");
  const popped = other.client.blPop("list", 10);
  await client.rPush("list", "x");
  expect(await popped).toMatchObject({ key: "list", element: "x" });
  await client.hSet("h", { a: "1", b: "2" });
  expect(await client.hGetAll("h")).toEqual({ a: "1", b: "2" });
  const received = new Promise((resolve) => void other.client.subscribe("news", resolve));
  await vi.waitFor(async () => expect(await client.publish("news", "hello")).toBe(1));
  expect(await received).toBe("hello");
  const long = "x".repeat(3_000_000);
  await client.set("long", long);
  expect((await client.getDel("long")) === long).toBe(true);
});

test("a write is acknowledged with one responsive replica, but not with none", async () => {
  using one = await clientOf(2);
  const { client } = one;
  await first?.freeze();
  expect(await client.set("a", "1")).toBe("OK");
  await second?.freeze();
  const [write, read] = [client.set("a", "2"), client.get("a")];
  await expect(write).rejects.toThrow(/^UNKNOWN whether this write lasts/);
  // The unconfirmed write is still visible to reads, and the connection stays usable.
  expect(await read).toBe("2");
  first?.thaw();
  await vi.waitFor(async () => expect(await client.set("a", "3")).toBe("OK"), LONG);
});

test("a delayed response is delivered after the client half-closes", async () => {
  const socket: Socket = connect({ host: ADDRESS, port, allowHalfOpen: true });
  await once(socket, "connect");
  socket.end(`AUTH ${LOGIN.name} ${LOGIN.password}\r\nSET a 5\r\nGET a\r\n`);
  let got = "";
  socket.on("data", (bytes) => (got += String(bytes)));
  await once(socket, "end");
  expect(got).toBe("+OK\r\n+OK\r\n$1\r\n5\r\n");
});

test("a subscriber of all channels receives only what applications publish", async () => {
  using one = await clientOf(2);
  using subscriber = await clientOf(2);
  await subscriber.client.set("a", "1");
  const { promise: firstChannel, resolve } = Promise.withResolvers<string>();
  await subscriber.client.pSubscribe("*", (_, channel) => resolve(channel));
  await one.client.set("a", "2");
  await one.client.publish("news", "hello");
  expect(await firstChannel).toBe("news");
});

test.each(["before", "after"])(
  "SCRIPT KILL works when the proxy connects %s the script starts",
  async (when) => {
    await primary?.send(["CONFIG", "SET", "lua-time-limit", "10"]);
    using runner = await clientOf(2);
    using early = await clientOf(2);
    const script = runner.client.eval("while true do end").catch(String);
    await vi.waitFor(() => expect(early.client.ping()).rejects.toThrow(/^BUSY/), LONG);
    if (when === "after") set.setRoute(route(2));
    using killer = await clientOf(3);
    await expect(killer.client.eval("return 1")).rejects.toThrow(/^BUSY/);
    expect(await killer.client.scriptKill()).toBe("OK");
    expect(await script).toMatch(when === "after" ? CLOSED : /killed/);
    await vi.waitFor(() => killer.client.set("a", "1"), LONG);
  },
);

test("a write to a fenced primary closes only its own connection", async () => {
  using writer = await clientOf(2);
  using reader = await clientOf(2);
  await primary?.send(["CONFIG", "SET", REPLICAS_NEEDED, FENCE_REPLICA_COUNT]);
  const reply = await writer.client.set("fenced", "1").catch(String);
  await primary?.send(["CONFIG", "SET", REPLICAS_NEEDED, "0"]);
  expect(reply).toMatch(CLOSED);
  expect(await reader.client.get("fenced")).toBeNull();
});

test("a pending write ends with its connection when the primary changes", async () => {
  using one = await clientOf(2);
  await first?.freeze();
  await second?.freeze();
  const write = one.client.set("switched", "1").catch(String);
  await vi.waitFor(
    async () => expect(await primary?.send(["INFO", "clients"])).toContain("blocked_clients:1"),
    LONG,
  );
  set.setRoute(route(3));
  expect(await write).toMatch(CLOSED);
});

test("a pending write fails when the primary dies, and the proxy reconnects after its restart", async () => {
  using one = await clientOf(2);
  await first?.freeze();
  await second?.freeze();
  const write = one.client.set("pending", "1");
  const settled = write.catch(String);
  await vi.waitFor(async () => expect(await primary?.send(["GET", "pending"])).toBe("1"), LONG);
  await primary?.kill();
  await primary?.restart();
  expect(await settled).toMatch(CLOSED);
  first?.thaw();
  second?.thaw();
  await vi.waitFor(async () => {
    using next = await clientOf(2);
    expect(await next.client.set("a", "2")).toBe("OK");
  }, LONG);
});
