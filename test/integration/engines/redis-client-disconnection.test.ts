import { afterEach, beforeEach, expect, test, vi } from "vitest";

import type { DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { RedisServer } from "./redis-server-fixture.ts";

const REPLICATION = { name: "copier", password: "kept-by-the-copier" };
const DESIRED: DesiredEngineState = { user: APPLICATION, replUser: REPLICATION, cfg: {}, replicaSet: null };
const LONG = { timeout: 30_000 };
const AT_ONCE = { after: null, timeoutMs: 0 };

let stack: AsyncDisposableStack;
beforeEach(() => {
  stack = new AsyncDisposableStack();
});
afterEach(() => stack.disposeAsync());

test("clients are disconnected when a primary is demoted, but not when it is only fenced", async () => {
  const one = stack.use(await RedisServer.start());
  const two = stack.use(await RedisServer.start());
  const set = { uuid: "s", master: one.self };
  await one.engine.configure({ ...DESIRED, replicaSet: { ...set, peers: [two.self] } });
  await one.engine.promote(AT_ONCE);
  await two.engine.configure({ ...DESIRED, replicaSet: { ...set, peers: [one.self] } });
  await one.write("a", "1");
  await vi.waitFor(async () => expect(await two.read("a")).toBe("1"), LONG);

  const [writer, listener, replicasClient] = [
    stack.use(await one.connect(APPLICATION)),
    stack.use(await one.connect(APPLICATION)),
    stack.use(await two.connect(APPLICATION)),
  ];
  await listener.client.subscribe("news", () => {});
  const position = await one.engine.fenceWrites();
  await expect(writer.client.sendCommand(["SET", "a", "2"])).rejects.toThrow("NOREPLICAS");
  await one.engine.promote(AT_ONCE);
  await writer.client.sendCommand(["SET", "a", "3"]);

  await two.engine.promote({ after: position, timeoutMs: 30_000 });
  const desired = { ...DESIRED, replicaSet: { uuid: "s", master: two.self, peers: [two.self] } };
  const isOpen = () => [writer, listener, replicasClient].map(({ client }) => client.isReady);
  expect(isOpen()).toEqual([true, true, true]);
  await one.engine.fenceWrites();
  await one.engine.configure(desired);
  await vi.waitFor(() => expect(isOpen()).toEqual([false, false, true]), LONG);
  // Readers that connect after the demotion stay connected.
  const reader = stack.use(await one.connect(APPLICATION));
  await one.reopen();
  await one.engine.configure(desired);
  await one.engine.configure({ ...desired, cfg: { hz: 20 } });
  await reader.client.sendCommand(["GET", "a"]);
});

test("a client that reconnects to a fenced primary is disconnected again on demotion", async () => {
  await using one = await RedisServer.start();
  await using two = await RedisServer.start();
  await one.engine.configure({ ...DESIRED, replicaSet: { uuid: "s", master: one.self, peers: [two.self] } });
  await one.engine.promote(AT_ONCE);
  // Mimics redis-rb with a stale Sentinel: it checks the server's role only when it connects.
  const roles: string[] = [];
  const reconnectLoop = (async () => {
    while (roles.at(-1) !== "slave") {
      await using connection = await one.connect(APPLICATION).catch(() => null);
      if (connection === null) continue;
      const ended = new Promise((resolve) => connection.client.once("error", resolve));
      const [role] = await connection.client.sendCommand<string[]>(["ROLE"]).catch(() => []);
      if (role !== undefined) roles.push(role);
      if (role === "master") await ended;
    }
  })();
  await vi.waitFor(() => expect(roles).toEqual(["master"]), LONG);
  await one.engine.fenceWrites();
  await one.engine.disconnectWriters();
  await vi.waitFor(() => expect(roles).toEqual(["master", "master"]), LONG);
  await one.engine.configure({ ...DESIRED, replicaSet: { uuid: "s", master: two.self, peers: [two.self] } });
  await vi.waitFor(() => expect(roles.at(-1)).toBe("slave"), { ...LONG, timeout: 20_000 });
  await reconnectLoop;
});
