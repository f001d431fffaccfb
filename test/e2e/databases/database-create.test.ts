import { once } from "node:events";
import { mkdir, readdir, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { join } from "node:path";

import { afterAll, beforeAll, beforeEach, expect, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { RedisClient, TarantoolClient, type TestClient } from "#test/integration/engines/database-clients.ts";
import {
  AUTH,
  formCluster,
  TestFleet,
  untilJobSucceeds,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";

import { configure, untilClusterHealthy } from "#test/e2e/cluster/cluster-helpers.ts";

// Tests creating a replicated database with one request, on hosts with no databases in their settings.

const LONG = { timeout: 60_000, interval: 200 };

const stack = new AsyncDisposableStack();
let agents: AgentProcess[];

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  agents = await Promise.all([1, 2, 3, 4].map(() => fleet.add()));
  // Occupy ports 10000 and 20000, as on a host that runs Webmin and Usermin.
  for (const port of [10_000, 20_000])
    await once(stack.use(createServer()).listen({ host: agents[2]?.address, port }), "listening");
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
});
beforeEach(async () => {
  for (const agent of agents) await untilClusterHealthy(agent, agents.length);
});
afterAll(() => stack.disposeAsync());

const accessTo = async (agent: AgentProcess, name: string): Promise<DatabaseAccess> =>
  (await agent.get(`/muster/v1/databases/sets/${name}`)).json as DatabaseAccess;

const portOf = ({ address }: AgentProcess, { port }: DatabaseAccess): string => `${address}:${port}`;

/** Retries once after a port conflict: the leader may not know yet which ports a just-started host has in use. */
async function createDatabase(agent: AgentProcess, spec: object): Promise<void> {
  const create = async () => untilJobSucceeds(agent, await agent.post("/muster/v1/databases", spec));
  await create().catch(async (error: unknown) => {
    expect(String(error)).toContain("try again to get a different port");
    await agent.until(
      "nothing is left",
      async () => (await agent.get("/muster/v1/databases")).json.databases.length === 0,
    );
    await create();
  });
}

test("creation rolls back on all hosts if one fails, and a retry succeeds", async () => {
  const [first, second, third] = agents as [AgentProcess, AgentProcess, AgentProcess];
  // Block creation on two of the four hosts, so that any placement on three includes one of them.
  const directories = [second, third].map(({ dir }) => join(dir, "databases"));
  for (const directory of directories) {
    await mkdir(directory, { recursive: true });
    await writeFile(join(directory, "once"), "in the way");
  }
  const spec = { name: "once", replicas: 3 };
  const ordered = await first.post("/muster/v1/databases", spec);
  // The leader may not have received the list of ports in use yet.
  await expect(untilJobSucceeds(first, ordered)).rejects.toThrow(/EEXIST|is in use by another program/);
  const listed = async () => (await second.get("/muster/v1/databases")).json.databases as unknown[];
  await second.until("nothing is left", async () => (await listed()).length === 0);
  for (const directory of directories) await rm(join(directory, "once"));
  await untilJobSucceeds(second, await second.post("/muster/v1/databases", spec));
  // The database must not be assigned a port that another program uses.
  const { port, nodes } = await accessTo(second, "once");
  const ports = [port, ...nodes.map(({ address }) => Number(address.split(":")[1]))];
  expect(ports.filter((one) => one === 10_000 || one === 20_000)).toEqual([]);
  const path = "/muster/v1/databases/sets/once?backup=false";
  await untilJobSucceeds(third, await third.call(path, { method: "DELETE", auth: AUTH }));
  await second.until("the database is deleted", async () => (await listed()).length === 0);
});

test.each(["redis", "tarantool"])(
  "%s is created on three hosts, fails over, and is deleted with a restorable backup",
  async (engine) => {
    const [first, second] = agents as [AgentProcess, AgentProcess];
    const name = `shop-${engine}`;
    const spec = { name, engine, replicas: 3, memory_mb: 64 };
    await createDatabase(first, spec);
    const access = await accessTo(second, name);
    expect(access).toMatchObject({ name, engine, user: name, nodes: [{ takes_writes: true }, {}, {}] });
    expect(new Set(access.nodes.map(({ host }) => host)).size).toBe(3);

    const login = { name, password: access.password ?? "" };
    await using client: TestClient =
      engine === "redis" ? new RedisClient(login) : await TarantoolClient.start(login);
    const [primary] = access.nodes;
    await client.write(portOf(first, access), "a", "x");

    // Stop the primary's agent: a replica takes over without losing the write.
    const host = agents.find((agent) => agent.name === primary?.host) as AgentProcess;
    await host.stop();
    const other = agents.find((agent) => agent !== host) as AgentProcess;
    const newPrimaryAddress = await vi.waitFor(async () => {
      const [now] = (await accessTo(other, name)).nodes;
      expect([now?.takes_writes, now?.host !== host.name]).toEqual([true, true]);
      return now?.address ?? "";
    }, LONG);
    expect(await client.missing(newPrimaryAddress, ["a"])).toEqual([]);
    expect((await accessTo(other, name)).history).toContainEqual(
      expect.objectContaining({ host: host.name, event: "demoted", reason: expect.stringMatching(/\w/) }),
    );
    // The restarted agent resumes the database, although its settings do not list it.
    await host.start();
    await vi.waitFor(
      async () => expect(await client.missing(primary?.address ?? "", ["a"])).toEqual([]),
      LONG,
    );

    await untilJobSucceeds(
      second,
      await second.call(`/muster/v1/databases/sets/${name}`, { method: "DELETE", auth: AUTH }),
    );
    expect((await first.get("/muster/v1/databases")).json.databases).toEqual([]);
    // The deleted database's final backup is still listed after its host restarts with no databases.
    const listBackups = async (): Promise<{ id: string; replicaset: string; found_at: string }[]> => {
      const { backups } = (await first.get("/muster/v1/databases/backups")).json;
      return backups.filter((one: { replicaset: string }) => one.replicaset === access.replicaset);
    };
    const [backup] = await listBackups();
    const backupHost = agents.find((agent) => agent.name === backup?.found_at) as AgentProcess;
    await backupHost.stop();
    await backupHost.start();
    await first.until("the backup is found again", async () =>
      (await listBackups()).some(({ id }) => id === backup?.id),
    );

    // The final backup can be restored into a new database.
    await createDatabase(first, { ...spec, name: `${name}-anew` });
    const restored = await accessTo(first, `${name}-anew`);
    const { databases } = (await first.get("/muster/v1/databases")).json;
    const { uuid } = databases.find((one: { takes_writes: boolean }) => one.takes_writes);
    await untilJobSucceeds(
      first,
      await first.post(`/muster/v1/databases/${uuid}/restore`, { backup: backup?.id }),
    );
    const newLogin = { name: `${name}-anew`, password: restored.password ?? "" };
    await using reader: TestClient =
      engine === "redis" ? new RedisClient(newLogin) : await TarantoolClient.start(newLogin);
    await vi.waitFor(async () => {
      const [writer] = (await accessTo(first, `${name}-anew`)).nodes;
      expect(await reader.missing(writer?.address ?? "", ["a"])).toEqual([]);
    }, LONG);
    const path = `/muster/v1/databases/sets/${name}-anew?backup=false`;
    await untilJobSucceeds(first, await first.call(path, { method: "DELETE", auth: AUTH }));
  },
);

test("a lost host's replica is recreated elsewhere, and the old one is retired when the host returns", async () => {
  const [first] = agents as [AgentProcess];
  const { failed_after_ms, copy_after_ms } = (await first.get("/muster/v1/cluster")).json.settings;
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(() => vi.waitFor(() => configure(first, { failed_after_ms, copy_after_ms }), LONG));
  await configure(first, { failed_after_ms: 1000, copy_after_ms: 1000 });
  await createDatabase(first, { name: "kept", replicas: 3 });
  const before = await accessTo(first, "kept");
  await using client = new RedisClient({ name: "kept", password: before.password ?? "" });
  await client.write(portOf(first, before), "a", "x");
  const expectReplicated = async (address = "") => expect(await client.missing(address, ["a"])).toEqual([]);
  await vi.waitFor(() => expectReplicated(before.nodes[1]?.address), LONG);
  // Wait until the replica's host also reports that it is replicating.
  await first.until("the copy follows", async () => {
    const { state, error } = (await accessTo(first, "kept")).nodes[1] ?? {};
    return state === "follows" && error === null;
  });
  const lost = agents.find(({ name }) => name === before.nodes[1]?.host) as AgentProcess;
  const spare = agents.find(({ name }) => !before.nodes.some(({ host }) => host === name)) as AgentProcess;
  const other = agents.find((agent) => agent !== lost && agent !== spare) as AgentProcess;
  await lost.stop("SIGKILL");
  await other.until("another host has the copy", async () => {
    const hosts = (await accessTo(other, "kept")).nodes.map(({ host }) => host);
    return hosts.length === 3 && hosts.includes(spare.name) && !hosts.includes(lost.name);
  });
  const copy = (await accessTo(other, "kept")).nodes.find(({ host }) => host === spare.name);
  await vi.waitFor(() => expectReplicated(copy?.address), LONG);
  // The list omits a host that has not reported yet, so it cannot show that the replica was retired.
  const untilRetired = ({ dir }: AgentProcess) =>
    vi.waitFor(async () => expect(await readdir(join(dir, "databases"))).toContain("kept.former"), LONG);
  await lost.start();
  await untilRetired(lost);
  await other.until("the former one has ended", async () => {
    const { databases } = (await other.get("/muster/v1/databases")).json as { databases: { host: string }[] };
    return databases.length === 3 && databases.every(({ host }) => host !== lost.name);
  });

  // A host that is down while the replica set is deleted retires its replica when it returns.
  await spare.stop();
  const path = "/muster/v1/databases/sets/kept?backup=false";
  await untilJobSucceeds(other, await other.call(path, { method: "DELETE", auth: AUTH }));
  await spare.start();
  await untilRetired(spare);
  await other.until("no host has it", async () => {
    const { databases } = (await other.get("/muster/v1/databases")).json;
    return databases.length === 0;
  });
});
