import { once } from "node:events";
import { connect, createServer, type Socket } from "node:net";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { RedisClient, TarantoolClient, type TestClient } from "#test/integration/engines/database-clients.ts";
import {
  AUTH,
  formCluster,
  leaderOf,
  TestFleet,
  untilJobSucceeds,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import type { ApiResponse } from "#test/support/clients/http-client.ts";

// Tests stable database endpoints: every host listens on a replica set's port and proxies to the primary.

const LONG = { timeout: 60_000, interval: 200 };

const stack = new AsyncDisposableStack();
let agents: [AgentProcess, AgentProcess, AgentProcess];

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  agents = [await fleet.add(), await fleet.add(), await fleet.add()];
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
});
afterAll(() => stack.disposeAsync());

const done = (response: ApiResponse) => untilJobSucceeds(agents[0], response);

const accessTo = async (agent: AgentProcess, name: string): Promise<DatabaseAccess> =>
  (await agent.get(`/muster/v1/databases/sets/${name}`)).json as DatabaseAccess;

const clientFor = (engine: string, { user, password }: DatabaseAccess): Promise<TestClient> => {
  const login = { name: user ?? "", password: password ?? "" };
  return engine === "redis" ? Promise.resolve(new RedisClient(login)) : TarantoolClient.start(login);
};

async function connectTo(host: string, port: number): Promise<Socket> {
  const socket = connect({ host, port });
  await once(socket, "connect");
  return socket;
}

const primaryOf = (agent: AgentProcess, name: string, other = "") =>
  vi.waitFor(async () => {
    const [first] = (await accessTo(agent, name)).nodes;
    expect([first?.takes_writes, first?.host !== other]).toEqual([true, true]);
    return first?.host ?? "";
  }, LONG);

test.each(["redis", "tarantool"])(
  "%s is reachable on the same port of every host through a switchover and a failover",
  async (engine) => {
    const [first, second, third] = agents;
    const name = `shop-${engine}`;
    await done(await first.post("/muster/v1/databases", { name, engine, replicas: 3, memory_mb: 64 }));
    const access = await accessTo(first, name);
    const at = (agent: AgentProcess) => `${agent.address}:${access.port}`;

    await using client = await clientFor(engine, access);
    const keys = agents.map((agent) => `from ${agent.name}`);
    for (const agent of agents)
      await vi.waitFor(() => client.write(at(agent), `from ${agent.name}`, "x"), LONG);
    for (const agent of agents) expect(await client.missing(at(agent), keys)).toEqual([]);

    // An optional read port is served by replicas.
    const [reading, path] = [(access.port ?? 0) + 100, `/muster/v1/databases/sets/${name}`];
    await done(await first.call(path, { method: "PATCH", auth: AUTH, body: { read_port: reading } }));
    for (const { address } of agents)
      await vi.waitFor(async () => {
        expect(await client.missing(`${address}:${reading}`, keys)).toEqual([]);
        await expect(client.write(`${address}:${reading}`, "read", "x")).rejects.toThrow(
          /read.?only|NOPERM/i,
        );
      }, LONG);

    // Proxied connections survive an agent restart. Avoid restarting the leader: on a busy machine the election can
    // outlast the primary's lease, and a failover closes connections.
    const leader = await leaderOf(agents);
    const bystander = agents.find(
      (agent) => agent !== leader && agent.name !== access.nodes[0]?.host,
    ) as AgentProcess;
    const proxied = await connectTo(bystander.address, access.port ?? 0);
    await bystander.stop("SIGKILL");
    await bystander.start();
    expect(proxied.readable && proxied.writable).toBe(true);
    if (engine === "redis") {
      proxied.write("PING\r\n");
      expect(String((await once(proxied, "data"))[0])).toMatch(/NOAUTH/);
    }
    proxied.destroy();

    // Simulate an application whose only failover handling is to reconnect.
    const written: string[] = [];
    const over = new AbortController();
    const host = { at: third };
    const writing = (async () => {
      for (let n = 0; !over.signal.aborted; n += 1) {
        const address = at(host.at);
        const key = `key ${n}`;
        try {
          await client.write(address, key, "x");
          written.push(key);
        } catch {
          // The write was in flight when the primary changed.
        }
        await new Promise((resolve) => setTimeout(resolve, 5));
      }
    })();
    const more = async () => {
      const before = written.length;
      await vi.waitFor(() => expect(written.length).toBeGreaterThan(before + 20), LONG);
    };

    await more();
    const before = await primaryOf(first, name);
    const { replicaset } = access;
    const all = (await first.get("/muster/v1/databases")).json.databases as {
      uuid: string;
      host: string;
      name: string;
    }[];
    const next = all.find((one) => one.name === name && one.host !== before);
    const switched = await first.post(`/api/v1/replicaset/${replicaset}/master`, {
      instance_uuid: next?.uuid,
    });
    expect(switched.status, switched.text).toBe(200);
    await first.post("/api/v1/version", undefined);
    const after = await primaryOf(first, name, before);
    await more();

    // Move the client to a host that stays up.
    const killed = agents.find((agent) => agent.name === after) as AgentProcess;
    const left = agents.filter((agent) => agent !== killed) as [AgentProcess, AgentProcess];
    host.at = left[0];
    await more();
    await killed.stop();
    await primaryOf(left[0], name, after);
    await more();
    over.abort();
    await writing;
    for (const agent of left) expect(await client.missing(at(agent), written)).toEqual([]);

    // After its agent restarts, the old primary's host proxies to the new primary.
    await killed.start();
    await vi.waitFor(() => client.write(at(killed), "again", "x"), LONG);
    await done(
      await second.call(`/muster/v1/databases/sets/${name}?backup=false`, { method: "DELETE", auth: AUTH }),
    );
    await vi.waitFor(() => expect(client.write(at(second), "over", "x")).rejects.toThrow(), LONG);
  },
);

test("a host reports a port conflict, and binds the port once it is free", async () => {
  const [first, second] = agents;
  const port = 10_500;
  const other = createServer().listen({ host: second.address, port });
  await once(other, "listening");
  await done(await first.post("/muster/v1/databases", { name: "taken", port }));
  const closed = async () => (await accessTo(first, "taken")).closed;
  const reason = `${second.address}:${port}: the port is in use by another program`;
  await vi.waitFor(async () => expect(await closed()).toEqual([{ host: second.name, reason }]), LONG);
  const access = await accessTo(first, "taken");
  await using client = await clientFor("redis", access);
  await vi.waitFor(() => client.write(`${first.address}:${port}`, "a", "x"), LONG);
  other.close();
  await vi.waitFor(async () => expect(await closed()).toEqual([]), LONG);
  expect(await client.missing(`${second.address}:${port}`, ["a"])).toEqual([]);
  const path = "/muster/v1/databases/sets/taken?backup=false";
  await done(await first.call(path, { method: "DELETE", auth: AUTH }));
});
