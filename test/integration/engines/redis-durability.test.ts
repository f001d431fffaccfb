import { readFile } from "node:fs/promises";
import { join } from "node:path";

import { createClient } from "redis";
import { afterEach, beforeEach, expect, test, vi } from "vitest";

import type { Login, DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { ReplicaSetPort } from "#agent/databases/proxy/replica-set-listener.ts";
import type { Route } from "#shared/databases/proxy/control-messages.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { HostedInstance } from "./hosted-database-fixture.ts";
import { RedisServer, TESTER } from "./redis-server-fixture.ts";
import { ClientTls } from "#agent/databases/proxy/client-tls.ts";

// Tests the driver and the proxy together, covering each path on which a real Redis acknowledges a write.

const host = "127.0.0.1";
const LONG = { timeout: 30_000, interval: 20 };
const COPIER = { name: "copier", password: "kept-by-the-copier" };
const WRITING_SCRIPT = ["EVAL", "return redis.call('SET', KEYS[1], 'script')", "1", "a"];
const DENIED = /NOPERM|can't run this command|no permissions/;

let stack: AsyncDisposableStack;
beforeEach(() => {
  stack = new AsyncDisposableStack();
});
afterEach(() => stack.disposeAsync());

async function connect(port: number, { name, password }: Login, RESP: 2 | 3 = 2) {
  const login = { ...(name !== "default" && { username: name }), ...(password !== "" && { password }) };
  const client = createClient({ RESP, socket: { host, port, reconnectStrategy: false }, ...login });
  stack.defer(() => {
    if (client.isOpen) client.destroy();
  });
  return client.on("error", () => {}).connect();
}

async function proxy(to: number, route: Pick<Route, "safe" | "peers" | "readOnly">): Promise<number> {
  const port = await freePort();
  const set = new ReplicaSetPort(
    { admit: () => () => {}, onChange: () => {}, tls: new ClientTls() },
    { replicaset: "set", port, target: { host, port: to }, term: 1, ...route },
  );
  stack.defer(() => set.close());
  set.listen([host]);
  return port;
}

async function replicaOf(port: number, { name, password }: Login) {
  const lines = ["appendonly yes", "appendfsync always", `masteruser ${name}`, `masterauth ${password}`];
  const server = stack.use(await RedisServer.start({ lines }));
  const follow = async (): Promise<void> => {
    await server.send(["REPLICAOF", host, String(port)]);
    await untilInfo(server, "master_link_status:up");
  };
  return { server, follow, peer: { host, port: portOf(server), login: TESTER } };
}

const portOf = ({ self }: RedisServer): number => Number(self.address.split(":")[1]);
const untilInfo = (server: RedisServer, text: string) =>
  vi.waitFor(async () => expect(await server.send(["INFO"])).toContain(text), LONG);

test.each([
  ["a user", APPLICATION],
  ["a password only", { name: "default", password: "secret" }],
  ["no login", { name: "default", password: "" }],
])("an application with %s can write to a `safe` database only through its proxy", async (_, login) => {
  const own = await freePort();
  const { engine, uuid, directory } = stack.use(
    await HostedInstance.start({ listen: { address: host, port: own } }),
  );
  const replicaSet = {
    uuid: "set",
    master: { uuid, address: `${host}:${own}` },
    peers: [],
    hasReadPort: true,
  } as const;
  const fast: DesiredEngineState = { user: login, replUser: COPIER, cfg: {}, replicaSet };
  const safe: DesiredEngineState = {
    ...fast,
    replicaSet: { ...replicaSet, promise: "safe", writesViaPort: true },
  };
  const promote = () => engine.promote({ after: null, timeoutMs: 10_000 });
  await vi.waitFor(() => engine.configure(fast), LONG);
  await promote();
  await vi.waitFor(async () => {
    await engine.report();
    expect(await readFile(join(directory, "redis.conf"), "utf8")).toContain("appendonly yes");
  }, LONG);
  const { follow, peer } = await replicaOf(own, COPIER);
  await follow();
  const port = await proxy(own, { safe: { replicas: 1, login }, peers: [peer] });
  const expectReadOnly = async (at: number): Promise<void> => {
    const client = await connect(at, login);
    await expect(client.set("a", "2")).rejects.toThrow(DENIED);
    await expect(client.sendCommand(WRITING_SCRIPT)).rejects.toThrow(DENIED);
    expect(await client.eval("return redis.call('GET', KEYS[1])", { keys: ["a"] })).toBe("1");
  };

  // The proxy also works with a primary that has no dedicated proxy user, as under an older agent.
  const earlier = [await connect(own, login), await connect(port, login)];
  for (const client of earlier) await client.set("a", "1");
  await expectReadOnly(await proxy(own, { safe: null, readOnly: { protocol: "resp", login } }));

  await engine.configure(safe);
  expect(await engine.configure(safe)).toEqual([]);
  await vi.waitFor(() => expect(earlier.map(({ isReady }) => isReady)).toEqual([false, false]), LONG);
  await expectReadOnly(own);
  for (const version of [2, 3] as const)
    await (await connect(port, login, version)).multi().incr("n").incr("n").exec();

  // A Redis restart preserves both the committed transactions and the ban on direct writes.
  const info = await (await connect(own, login)).info("server");
  process.kill(Number(/process_id:(\d+)/.exec(info)?.[1]), "SIGKILL");
  await vi.waitFor(promote, LONG);
  await expect(connect(own, login).then((client) => client.set("a", "2"))).rejects.toThrow(
    /NOPERM|NOAUTH|WRONGPASS/,
  );
  await engine.configure(safe);
  await expectReadOnly(own);

  await engine.configure(fast);
  expect(await (await connect(own, login)).incr("n")).toBe(5);
});

test("a replica confirms nothing until it has an append-only file again after a full sync", async () => {
  const lines = ["appendonly yes", "appendfsync always", "acl-pubsub-default allchannels"];
  const primary = stack.use(await RedisServer.start({ lines }));
  const { server: replica, follow, peer } = await replicaOf(portOf(primary), TESTER);
  await follow();
  const dead = { host, port: await freePort(), login: null };
  const clientWith = async (peers: NonNullable<Route["peers"]>) =>
    connect(await proxy(portOf(primary), { safe: { replicas: 1, login: TESTER }, peers }), TESTER);
  const clients = [await clientWith([peer]), await clientWith([dead, peer])];
  const write = () => Promise.all(clients.map((client) => client.set("a", "1").catch(String)));
  const restartAof = async (): Promise<void> => {
    await replica.send(["CONFIG", "SET", "rdb-key-save-delay", "0"]);
    for (const value of ["no", "yes"]) await replica.send(["CONFIG", "SET", "appendonly", value]);
  };
  stack.defer(async () => {
    await replica.send(["CONFIG", "SET", "appendonly", "no"]);
  });
  expect(await write()).toEqual(["OK", "OK"]);

  // Make AOF rewrites outlast the test. A routine rewrite must not delay writes.
  await replica.send(["CONFIG", "SET", "rdb-key-save-delay", "120000000"]);
  await replica.send(["BGREWRITEAOF"]);
  expect(await write()).toEqual(["OK", "OK"]);
  // If the proxy first connects to a replica during an AOF rewrite, only WAITAOF can confirm durability.
  if (String(await primary.send(["COMMAND", "INFO", "WAITAOF"])) !== "")
    expect(await (await clientWith([peer])).set("a", "1")).toBe("OK");

  // Force a diskless load: Valkey skips the AOF rewrite when a full sync's snapshot goes through its disk.
  await replica.send(["CONFIG", "SET", "repl-diskless-load", "swapdb"]);
  await replica.send(["REPLICAOF", "NO", "ONE"]);
  await follow();
  await untilInfo(replica, "aof_rewrite_in_progress:1");
  for (const reply of await write()) expect(reply).toContain("UNKNOWN whether this write lasts");

  await restartAof();
  await vi.waitFor(async () => expect(await write()).toEqual(["OK", "OK"]), LONG);
});

test("`safe` mode overrides unsafe options, and disconnects and reports users that can bypass the proxy", async () => {
  const one = stack.use(await RedisServer.start());
  const cfg = { appendonly: "no", appendfsync: "everysec", "no-appendfsync-on-rewrite": "yes" };
  const replicaSet = {
    uuid: "set",
    master: one.self,
    peers: [],
    promise: "safe",
    writesViaPort: true,
  } as const;
  const configure = () => one.engine.configure({ user: APPLICATION, replUser: COPIER, cfg, replicaSet });
  const earlier = await connect(portOf(one), TESTER);
  await configure();
  await expect(earlier.ping()).rejects.toThrow();
  const later = await connect(portOf(one), TESTER);
  await configure();
  expect(await later.ping()).toBe("PONG");
  expect(await Promise.all(Object.keys(cfg).map((name) => one.option(name)))).toEqual([
    "yes",
    "always",
    "no",
  ]);
  const { warning, otherWriters } = await one.engine.report();
  expect(otherWriters).toEqual(["tester"]);
  expect(warning).toContain("a failover can lose writes sent directly to this replica as tester;");
  await untilInfo(one, "aof_rewrite_in_progress:0");
});
