import { readFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import { RedisClient } from "#test/integration/engines/database-clients.ts";
import { AUTH, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

import { untilClusterHealthy } from "#test/e2e/cluster/cluster-helpers.ts";

// Mimics Redis Enterprise scripts after bootstrap: create a database, wait until it is active, and write to its
// endpoint.

const LONG = { timeout: 60_000, interval: 200 };

const stack = new AsyncDisposableStack();
let agents: [AgentProcess, AgentProcess, AgentProcess];

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  agents = [await fleet.add(), await fleet.add(), await fleet.add()];
  await Promise.all(agents.map((agent) => agent.start()));
  // Like the scripts, continue as soon as the last node reports that it has joined.
  const [first, ...others] = agents;
  await first.create();
  await first.untilState("completed");
  for (const agent of others) {
    await agent.join([first]);
    await agent.untilState("completed");
  }
});
afterAll(() => stack.disposeAsync());

interface Endpoint {
  readonly dns_name: string;
  readonly addr: readonly string[];
  readonly port: number;
}

const send = (agent: AgentProcess, method: string, path: string, body?: object) =>
  agent.call(path, { method, auth: AUTH, ...(body === undefined ? {} : { body }) });

async function untilActive(agent: AgentProcess, uid: number): Promise<Endpoint> {
  await vi.waitFor(async () => {
    const { json } = await send(agent, "GET", `/v1/bdbs/${uid}`);
    if (json.status === "creation-failed") throw new Error(JSON.stringify(json));
    expect(json.status).toBe("active");
  }, LONG);
  return (await send(agent, "GET", `/v1/bdbs/${uid}`)).json.endpoints[0] as Endpoint;
}

test("a database is created, written to without a password, updated and deleted", async () => {
  const [first, second] = agents;
  const size = 100 * 2 ** 20;
  const spec = { name: "test-database", type: "redis", memory_size: size, port: 12_000, replication: true };
  const created = await send(first, "POST", "/v1/bdbs", spec);
  expect([created.status, created.json.uid], created.text).toEqual([200, expect.any(Number)]);
  const { uid } = created.json as { uid: number };
  const path = `/v1/bdbs/${uid}`;
  const { dns_name, port, addr } = await untilActive(second, uid);
  expect([port, addr.length]).toEqual([12_000, 3]);
  await using client = new RedisClient(null);
  await client.write(`${dns_name}:${port}`, "a", "x");
  for (const address of addr) expect(await client.missing(`${address}:${port}`, ["a"])).toEqual([]);

  const change = { replication: false, data_persistence: "disabled", authentication_redis_pass: "later" };
  const changed = await send(second, "PUT", path, change);
  expect([changed.status, changed.json.status]).toEqual([200, "active-change-pending"]);
  await untilActive(first, uid);
  expect((await send(first, "GET", `/v1/actions/${changed.json.action_uid}`)).json.status).toBe("completed");
  await using later = new RedisClient({ name: "default", password: "later" });
  await using anonymous = new RedisClient(null);
  await expect(anonymous.write(`${dns_name}:${port}`, "a", "y")).rejects.toThrow("NOAUTH");
  await vi.waitFor(() => later.write(`${dns_name}:${port}`, "b", "x"), LONG);
  expect(await later.missing(`${dns_name}:${port}`, ["a", "b"])).toEqual([]);
  expect((await send(first, "GET", path)).json).toMatchObject({
    memory_size: size,
    replication: false,
    data_persistence: "disabled",
  });

  expect(await send(second, "DELETE", path)).toMatchObject({ status: 200, json: {} });
  await vi.waitFor(async () => expect((await send(first, "GET", path)).status).toBe(404), LONG);
  const { databases } = (await first.get("/muster/v1/databases")).json as { databases: { name: string }[] };
  expect(databases.map(({ name }) => name)).not.toContain(spec.name);
});

test.each([
  [{ data_persistence: "aof" }, true],
  [{ data_persistence: "disabled" }, false],
  [{ data_persistence: "disabled", replication: true }, true],
])("%j: accepts writes again after Redis is killed; data retained: %s", async (more, keepsData) => {
  const [first] = agents;
  const name = `keeps-${JSON.stringify(more).length}`;
  const created = await send(first, "POST", "/v1/bdbs", { name, memory_size: 100 * 2 ** 20, ...more });
  const { dns_name, port } = await untilActive(first, created.json.uid as number);
  await using client = new RedisClient(null);
  await client.write(`${dns_name}:${port}`, "a", "x");
  const [primary, replica] = (await first.get(`/muster/v1/databases/sets/${name}`)).json.nodes;
  if (replica !== undefined)
    await vi.waitFor(async () => expect(await client.missing(replica.address, ["a"])).toEqual([]), LONG);
  const host = agents.find((agent) => agent.name === primary.host) as AgentProcess;
  const { pid } = JSON.parse(await readFile(join(host.dir, "databases", name, "muster.pid"), "utf8")) as {
    pid: number;
  };
  process.kill(pid, "SIGKILL");
  await vi.waitFor(async () => {
    await using reconnected = new RedisClient(null);
    await reconnected.write(`${dns_name}:${port}`, "b", "x");
    expect(await reconnected.missing(`${dns_name}:${port}`, ["a"])).toEqual(keepsData ? [] : ["a"]);
  }, LONG);
});

test("a replicated database requires its password, and keeps its uid through a failover", async () => {
  const [first, second] = agents;
  const spec = {
    name: "kept",
    memory_size: 100 * 2 ** 20,
    replication: true,
    authentication_redis_pass: "of-the-script",
    data_persistence: "disabled",
  };
  const created = await send(first, "POST", "/v1/bdbs", spec);
  const { uid } = created.json as { uid: number };
  expect(created.status, created.text).toBe(200);
  const { addr, port } = await untilActive(second, uid);
  const job = await first.get(`/muster/v1/jobs/${created.json.action_uid}`);
  expect(job.status, job.text).toBe(200);
  expect(job.text).not.toContain("of-the-script");
  await using client = new RedisClient({ name: "default", password: "of-the-script" });
  await using anonymous = new RedisClient(null);
  await client.write(`${addr[0]}:${port}`, "a", "x");
  await expect(anonymous.write(`${addr[0]}:${port}`, "a", "y")).rejects.toThrow("NOAUTH");

  const { nodes } = (await first.get("/muster/v1/databases/sets/kept")).json as {
    nodes: { host: string; address: string }[];
  };
  expect(nodes).toHaveLength(2);
  await vi.waitFor(
    async () => expect(await client.missing(nodes[1]?.address ?? "", ["a"])).toEqual([]),
    LONG,
  );
  const primary = agents.find(({ name }) => name === nodes[0]?.host) as AgentProcess;
  const other = agents.find((agent) => agent !== primary) as AgentProcess;
  await primary.stop("SIGKILL");
  await vi.waitFor(async () => {
    const [first] = (await other.get("/muster/v1/databases/sets/kept")).json.nodes;
    expect([first.takes_writes, first.host !== primary.name]).toEqual([true, true]);
  }, LONG);
  const endpoint = `${other.address}:${port}`;
  await vi.waitFor(() => client.write(endpoint, "b", "x"), LONG);
  expect(await client.missing(endpoint, ["a", "b"])).toEqual([]);
  expect((await send(other, "GET", `/v1/bdbs/${uid}/availability`)).status).toBe(200);
  // With the agent dead, only the lease watchdog fences the old primary. It also disconnects clients, so the write may
  // fail with a closed socket.
  await expect(client.write(nodes[0]?.address ?? "", "c", "x")).rejects.toThrow(/NOREPLICAS|Socket closed/);
  await primary.start();
  for (const agent of agents) await untilClusterHealthy(agent, agents.length);
});
