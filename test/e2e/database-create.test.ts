import { once } from "node:events";
import { mkdir, readdir, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { join } from "node:path";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { LEVEL_KNOWN } from "#shared/registry/level.ts";
import { RedisClient, TarantoolClient, type TestClient } from "#test/engines/clients.ts";
import { AUTH, formCluster, TestFleet, untilDone, type AgentProcess } from "#test/support/agents.ts";

// A replicated database in one request, on hosts whose settings know of none.

const LONG = { timeout: 60_000, interval: 200 };

const stack = new AsyncDisposableStack();
let agents: AgentProcess[];

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  agents = await Promise.all([1, 2, 3, 4].map(() => fleet.add()));
  // As where Webmin and Usermin run.
  for (const port of [10_000, 20_000])
    await once(stack.use(createServer()).listen({ host: agents[2]?.address, port }), "listening");
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  for (const agent of agents)
    await agent.until("goes by the newest rules", async () => {
      return (await agent.get("/muster/v1/status")).json.cluster.level === LEVEL_KNOWN;
    });
});
afterAll(() => stack.disposeAsync());

const accessTo = async (agent: AgentProcess, name: string): Promise<DatabaseAccess> =>
  (await agent.get(`/muster/v1/databases/sets/${name}`)).json as DatabaseAccess;

test("where one host cannot run it, none keeps anything, and the next try is good", async () => {
  const [first, second, third] = agents as [AgentProcess, AgentProcess, AgentProcess];
  // Whichever three of the four are chosen, one of these is among them.
  const folders = [second, third].map(({ dir }) => join(dir, "databases"));
  for (const folder of folders) {
    await mkdir(folder, { recursive: true });
    await writeFile(join(folder, "once"), "in the way");
  }
  const wish = { name: "once", copies: 3 };
  const ordered = await first.post("/muster/v1/databases", wish);
  // The leader may not have heard yet which ports are taken.
  await expect(untilDone(first, ordered)).rejects.toThrow(/EEXIST|another program has the port/);
  const listed = async () => (await second.get("/muster/v1/databases")).json.databases as unknown[];
  await second.until("nothing is left", async () => (await listed()).length === 0);
  for (const folder of folders) await rm(join(folder, "once"));
  await untilDone(second, await second.post("/muster/v1/databases", wish));
  // It gets no port that another program has.
  const { port, nodes } = await accessTo(first, "once");
  const ports = [port, ...nodes.map(({ address }) => Number(address.split(":")[1]))];
  expect(ports.filter((one) => one === 10_000 || one === 20_000)).toEqual([]);
  const path = "/muster/v1/databases/sets/once?backup=false";
  await untilDone(third, await third.call(path, { method: "DELETE", auth: AUTH }));
  expect(await listed()).toEqual([]);
});

test.each(["redis", "tarantool"])(
  "%s is made on three hosts, outlives its master, and goes",
  async (engine) => {
    const [first, second] = agents as [AgentProcess, AgentProcess];
    const name = `shop-${engine}`;
    const wish = { name, engine, copies: 3, memory_mb: 64 };
    await untilDone(first, await first.post("/muster/v1/databases", wish));
    const access = await accessTo(second, name);
    expect(access).toMatchObject({ name, engine, user: name, nodes: [{ takes_writes: true }, {}, {}] });
    expect(new Set(access.nodes.map(({ host }) => host)).size).toBe(3);

    const login = { name, password: access.password ?? "" };
    await using client: TestClient =
      engine === "redis" ? new RedisClient(login) : await TarantoolClient.start(login);
    const [master] = access.nodes;
    await client.write(master?.address ?? "", "a", "x");

    // Its host is off: another one goes on, with what was written.
    const host = agents.find((agent) => agent.name === master?.host) as AgentProcess;
    await host.stop();
    const other = agents.find((agent) => agent !== host) as AgentProcess;
    const heir = await vi.waitFor(async () => {
      const [now] = (await accessTo(other, name)).nodes;
      expect([now?.takes_writes, now?.host !== host.name]).toEqual([true, true]);
      return now?.address ?? "";
    }, LONG);
    expect(await client.missing(heir, ["a"])).toEqual([]);
    // The database is there again with the agent, which its settings do not tell of it.
    await host.start();
    await vi.waitFor(
      async () => expect(await client.missing(master?.address ?? "", ["a"])).toEqual([]),
      LONG,
    );

    await untilDone(
      second,
      await second.call(`/muster/v1/databases/sets/${name}`, { method: "DELETE", auth: AUTH }),
    );
    expect((await first.get("/muster/v1/databases")).json.databases).toEqual([]);
    // Its last backup is found on a host that has no database any more, and has forgotten that it had.
    const kept = async (): Promise<{ id: string; replicaset: string; found_at: string }[]> => {
      const { backups } = (await first.get("/muster/v1/databases/backups")).json;
      return backups.filter((one: { replicaset: string }) => one.replicaset === access.replicaset);
    };
    const [backup] = await kept();
    const keeper = agents.find((agent) => agent.name === backup?.found_at) as AgentProcess;
    await keeper.stop();
    await keeper.start();
    await first.until("the backup is found again", async () =>
      (await kept()).some(({ id }) => id === backup?.id),
    );

    // … and is good for another one.
    const create = async () =>
      untilDone(first, await first.post("/muster/v1/databases", { ...wish, name: `${name}-anew` }));
    await create().catch(async (error: unknown) => {
      // The leader may not have heard yet which ports are taken on the host that has just started.
      expect(String(error)).toContain("the next try gets another one");
      await first.until(
        "nothing is left",
        async () => (await first.get("/muster/v1/databases")).json.databases.length === 0,
      );
      await create();
    });
    const anew = await accessTo(first, `${name}-anew`);
    const { databases } = (await first.get("/muster/v1/databases")).json;
    const { uuid } = databases.find((one: { takes_writes: boolean }) => one.takes_writes);
    await untilDone(first, await first.post(`/muster/v1/databases/${uuid}/restore`, { backup: backup?.id }));
    const newLogin = { name: `${name}-anew`, password: anew.password ?? "" };
    await using reader: TestClient =
      engine === "redis" ? new RedisClient(newLogin) : await TarantoolClient.start(newLogin);
    await vi.waitFor(async () => {
      const [writer] = (await accessTo(first, `${name}-anew`)).nodes;
      expect(await reader.missing(writer?.address ?? "", ["a"])).toEqual([]);
    }, LONG);
    const path = `/muster/v1/databases/sets/${name}-anew?backup=false`;
    await untilDone(first, await first.call(path, { method: "DELETE", auth: AUTH }));
  },
);

test("a lost host's copy is made anew on another one, and ends on that host when it is back", async () => {
  const [first] = agents as [AgentProcess];
  const settings = { failed_after_ms: 1000, copy_after_ms: 1000 };
  const changed = await first.call("/muster/v1/cluster", { method: "PATCH", auth: AUTH, body: { settings } });
  expect(changed.status, changed.text).toBe(200);
  await untilDone(first, await first.post("/muster/v1/databases", { name: "kept", copies: 3 }));
  const before = await accessTo(first, "kept");
  await using client = new RedisClient({ name: "kept", password: before.password ?? "" });
  await client.write(before.nodes[0]?.address ?? "", "a", "x");
  const hasIt = async (address = "") => expect(await client.missing(address, ["a"])).toEqual([]);
  await vi.waitFor(() => hasIt(before.nodes[1]?.address), LONG);
  // Its host has to have noted that, too.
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
  await vi.waitFor(() => hasIt(copy?.address), LONG);
  await lost.start();
  await other.until("the former one has ended", async () => {
    const { databases } = (await other.get("/muster/v1/databases")).json as { databases: { host: string }[] };
    return databases.length === 3 && databases.every(({ host }) => host !== lost.name);
  });
  expect(await readdir(join(lost.dir, "databases"))).toContain("kept.former");

  // One that is away while the set is deleted ends its copy once it is back.
  await spare.stop();
  const path = "/muster/v1/databases/sets/kept?backup=false";
  await untilDone(other, await other.call(path, { method: "DELETE", auth: AUTH }));
  await spare.start();
  await other.until("no host has it", async () => {
    const { databases } = (await other.get("/muster/v1/databases")).json;
    return databases.length === 0;
  });
  expect(await readdir(join(spare.dir, "databases"))).toContain("kept.former");
});
