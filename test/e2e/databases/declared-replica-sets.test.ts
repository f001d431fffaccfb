import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import { AdminConsole } from "#agent/databases/engines/tarantool/admin-console.ts";
import { RedisClient, TarantoolClient, type TestClient } from "#test/integration/engines/database-clients.ts";
import { AUTH, formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import {
  addDatabaseHost,
  waitForDetection,
  killWithWatchdog,
  KINDS,
  pidIn,
  stageSet,
  type Database as Declared,
  type Kind,
} from "#test/support/database-hosts.ts";

// Tests manually declared replica sets on three hosts, each with Tarantool and Redis. Tests run in order.

const LONG = { timeout: 90_000, interval: 200 };

interface Database extends Declared {
  uuid: string;
}

const stack = new AsyncDisposableStack();
const sets: Record<Kind, Database[]> = { tarantool: [], redis: [] };
let clients: Record<Kind, TestClient>;
let agents: readonly AgentProcess[];
let fleet: TestFleet;

async function addHost(): Promise<AgentProcess> {
  const databases = await addDatabaseHost(fleet);
  for (const database of databases) sets[database.kind].push({ ...database, uuid: "" });
  return (databases[0] as Declared).host;
}

beforeAll(async () => {
  fleet = stack.use(await TestFleet.create());
  stack.defer(async () => {
    await Promise.all(agents.map((agent) => agent.stop("SIGKILL")));
    for (const database of KINDS.flatMap((kind) => sets[kind])) await killWithWatchdog(database);
  });
  agents = [await addHost(), await addHost(), await addHost()];
  clients = {
    tarantool: stack.use(await TarantoolClient.start(APPLICATION)),
    redis: stack.use(new RedisClient(APPLICATION)),
  };
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
});
afterAll(() => stack.disposeAsync());

const api = async (path: string, body: unknown, method = "POST") => {
  const [agent] = agents as [AgentProcess];
  const response = await agent.call(path, { method, body, auth: AUTH });
  expect(response.status, response.text).toBe(200);
  return response.json?.data as Record<string, unknown>;
};

test("each database is a detected node", async () => {
  const [agent] = agents as [AgentProcess];
  for (const kind of KINDS) {
    const uuids = await waitForDetection(agent, sets[kind]);
    for (const [at, database] of sets[kind].entries()) database.uuid = uuids[at] ?? "";
  }
});

test("applying a version sets up replication from the primary to read-only replicas", async () => {
  await api("/api/v1/zone", { name: "zone" });
  for (const kind of KINDS) {
    const uuids = sets[kind].map(({ uuid }) => uuid);
    await stageSet(agents[0] as AgentProcess, sets[kind], uuids);
  }
  await api("/api/v1/version", undefined);
  for (const kind of KINDS) {
    const [primary, ...replicas] = sets[kind] as [Database, ...Database[]];
    await vi.waitFor(() => clients[kind].write(primary.address, "first", "x"), LONG);
    for (const { address } of replicas) {
      await vi.waitFor(async () => expect(await clients[kind].read(address, "first")).toBe("x"), LONG);
      await expect(clients[kind].write(address, "second", "x")).rejects.toThrow();
    }
  }
});

/** Returns how many database reconfigurations each agent has logged so far. */
const changes = () =>
  agents.map(({ output }) => output.split("applied the configuration to a database").length - 1);

const untilSecondHasChanged = (before: readonly number[]) =>
  vi.waitFor(() => expect(changes()).toEqual(before.map((n, at) => (at === 1 ? n + 1 : n))), LONG);

test("a version that changes one option reconfigures only one database", async () => {
  // Wait until every node has applied version 1 and the agents' log lines have arrived.
  for (const { uuid } of KINDS.flatMap((kind) => sets[kind])) {
    const node = async () => (await api(`/api/v1/registry/node/${uuid}`, undefined, "GET"))[uuid];
    await vi.waitFor(async () => expect(await node()).toMatchObject({ applied_version: 1 }), LONG);
  }
  await pause(1000);
  const before = changes();
  const { uuid } = sets.tarantool[1] as Database;
  await api(`/api/v1/registry/node/${uuid}`, { cfg: { readahead: 32_640 } }, "PUT");
  await api("/api/v1/version", undefined);
  await untilSecondHasChanged(before);
  await pause(1000);
  await untilSecondHasChanged(before);
});

test("a version with an invalid option is rejected, and a rollback applies without a restart", async () => {
  const { uuid, workDir } = sets.tarantool[1] as Database;
  const pid = await pidIn(workDir);
  const node = async () => (await api(`/api/v1/registry/node/${uuid}`, undefined, "GET"))[uuid];
  const stage = (cfg: object) => api(`/api/v1/registry/node/${uuid}`, { cfg }, "PUT");
  const program = `return require('digest').base64_encode(require('json').encode({box.cfg.readahead}), {nowrap = true})`;
  const readahead = () => new AdminConsole(join(workDir, "admin.sock")).run(program, ["", {}], 10_000);
  expect(await readahead()).toEqual([32_640]);
  // This `memtx_memory` value, taken from the API reference's example, would terminate Tarantool.
  await stage({ memtx_memory: 100_000 });
  const refused = await (agents[0] as AgentProcess).call("/api/v1/version", { method: "POST", auth: AUTH });
  expect([refused.status, refused.text]).toEqual([
    400,
    expect.stringContaining("memtx_memory: must be a number from"),
  ]);
  expect(await node()).toMatchObject({ applied_version: 2, error: null });
  expect(await readahead()).toEqual([32_640]);
  await stage({ readahead: 32_640 });
  const before = changes();
  expect(await api("/api/v1/version/1/rollback", undefined)).toEqual({ version: 3 });
  await vi.waitFor(
    async () => expect(await node()).toMatchObject({ applied_version: 3, error: null, cfg: {} }),
    LONG,
  );
  expect(await readahead()).toEqual([16_320]);
  await untilSecondHasChanged(before);
  expect(await pidIn(workDir)).toBe(pid);
});

test("restarting agents does not restart or reconfigure databases", async () => {
  const pids = () => Promise.all(KINDS.flatMap((kind) => sets[kind]).map(({ workDir }) => pidIn(workDir)));
  const before = { pids: await pids(), changes: changes() };
  const restart = async (agent: AgentProcess) => {
    await agent.stop();
    await agent.start();
    await agent.untilState("completed");
  };
  const [first, ...others] = agents as [AgentProcess, ...AgentProcess[]];
  for (const agent of others) await restart(agent);
  for (const kind of KINDS) {
    const [primary, ...replicas] = sets[kind] as [Database, ...Database[]];
    await clients[kind].write(primary.address, "later", "x");
    for (const { address } of replicas) {
      await vi.waitFor(async () => expect(await clients[kind].read(address, "later")).toBe("x"), LONG);
    }
  }
  expect({ pids: await pids(), changes: changes() }).toEqual(before);
  // On a slow machine, the first host's primaries may fail over during this restart.
  await restart(first);
  for (const kind of KINDS) {
    const writes = () =>
      Promise.any(sets[kind].map(({ address }) => clients[kind].write(address, "last", "x")));
    await vi.waitFor(writes, LONG);
    for (const { address } of sets[kind]) {
      await vi.waitFor(async () => expect(await clients[kind].read(address, "last")).toBe("x"), LONG);
    }
  }
  expect(await pids()).toEqual(before.pids);
});

test("when an agent is killed, its primaries are fenced and replicas are promoted", async () => {
  const victims = new Map<Kind, Database>();
  const findWritable = async (kind: Kind): Promise<Database> => {
    const tries = sets[kind].map(async (database) => {
      await clients[kind].write(database.address, "who", "x");
      return database;
    });
    return Promise.any(tries);
  };
  for (const kind of KINDS) victims.set(kind, await vi.waitFor(() => findWritable(kind), LONG));
  const killed = new Set([...victims.values()].map(({ host }) => host)).values().next().value;
  if (killed === undefined) throw new Error("there is no master");
  await killed.stop("SIGKILL");
  for (const kind of KINDS) {
    const former = victims.get(kind);
    if (former?.host !== killed) continue;
    const now = await vi.waitFor(async () => {
      const database = await findWritable(kind);
      expect(database.host).not.toBe(killed);
      return database;
    }, LONG);
    await expect(clients[kind].write(former.address, "late", "x")).rejects.toThrow();
    await clients[kind].write(now.address, "without it", "x");
  }
  await killed.start();
  for (const kind of KINDS) {
    for (const { address } of sets[kind]) {
      await vi.waitFor(async () => expect(await clients[kind].read(address, "without it")).toBe("x"), LONG);
    }
  }
});

interface Storage {
  readonly uuid: string;
  readonly replicaset_uuid: string;
  readonly replicas: readonly object[];
}

/** Returns the engine's replica set from the status API: the primary with its replicas nested. */
async function storageOf(kind: Kind): Promise<Storage> {
  const { json } = await (agents[0] as AgentProcess).get("/api/v1/replicaset/status");
  const data = json?.data as { readonly cluster: { readonly storages: readonly Storage[] } } | undefined;
  const found = data?.cluster.storages.find(({ uuid }) =>
    sets[kind].some((database) => database.uuid === uuid),
  );
  if (found === undefined) throw new Error(`no storage is a ${kind}`);
  return found;
}

async function primaryOf(kind: Kind): Promise<Database> {
  const { uuid } = await storageOf(kind);
  return sets[kind].find((database) => database.uuid === uuid) as Database;
}

test("the replica set status reports health and replication lag", async () => {
  const online = { status: "online", error: null, total_rps: expect.any(Number) };
  const replica = { ...online, replication_info: { lag: expect.any(Number) } };
  for (const kind of KINDS) {
    await vi.waitFor(
      async () => expect(await storageOf(kind)).toMatchObject({ ...online, replicas: [replica, replica] }),
      LONG,
    );
  }
});

/**
 * Writes keys in sequence to whichever node accepts them. Returns a function that stops writing and returns the
 * acknowledged keys.
 */
function startWriter(kind: Kind): () => Promise<readonly string[]> {
  const acknowledged: string[] = [];
  const isWritten = (address: string, key: string) =>
    clients[kind].write(address, key, "x").then(
      () => true,
      () => false,
    );
  const over = new AbortController();
  const done = (async () => {
    for (let [n, at] = [0, 0]; !over.signal.aborted;) {
      const { address } = sets[kind][at % sets[kind].length] as Database;
      const key = `${kind} ${n}`;
      if (await isWritten(address, key)) {
        acknowledged.push(key);
        n += 1;
      } else at += 1;
    }
  })();
  return async () => {
    over.abort();
    await done;
    return acknowledged;
  };
}

test.each(KINDS)("a version that switches the primary of a %s set loses no writes", async (kind) => {
  const before = await primaryOf(kind);
  const next = sets[kind].find((database) => database !== before) as Database;
  const stop = startWriter(kind);
  await pause(500);
  const { replicaset_uuid } = await storageOf(kind);
  await api(`/api/v1/replicaset/${replicaset_uuid}/master`, { instance_uuid: next.uuid });
  await api("/api/v1/version", undefined);
  await vi.waitFor(async () => expect(await primaryOf(kind)).toBe(next), LONG);
  await vi.waitFor(() => clients[kind].write(next.address, "switched", "x"), LONG);
  await pause(500);
  for (const key of await stop()) expect(await clients[kind].read(next.address, key), key).toBe("x");
});

test("a dead host's primaries fail over, also in the staged configuration, and return as replicas", async () => {
  const dead = agents.at(-1) as AgentProcess;
  const own = KINDS.flatMap((kind) => sets[kind]).filter(({ host }) => host === dead);
  for (const kind of KINDS) {
    const { replicaset_uuid } = await storageOf(kind);
    const instance_uuid = own.find((database) => sets[kind].includes(database))?.uuid;
    await api(`/api/v1/replicaset/${replicaset_uuid}/master`, { instance_uuid });
  }
  await api("/api/v1/version", undefined);
  for (const kind of KINDS) {
    await vi.waitFor(async () => expect(own).toContain(await primaryOf(kind)), LONG);
    await vi.waitFor(async () => clients[kind].write((await primaryOf(kind)).address, "alive", "x"), LONG);
    for (const { address } of sets[kind]) {
      await vi.waitFor(async () => expect(await clients[kind].read(address, "alive")).toBe("x"), LONG);
    }
  }
  await dead.stop("SIGKILL");
  for (const database of own) await killWithWatchdog(database);
  for (const kind of KINDS) {
    await vi.waitFor(async () => {
      const now = await primaryOf(kind);
      expect(own).not.toContain(now);
      await clients[kind].write(now.address, "dead", "x");
    }, LONG);
    const now = await primaryOf(kind);
    expect(await clients[kind].read(now.address, "alive")).toBe("x");
    const { replicaset_uuid } = await storageOf(kind);
    const { json } = await (agents[0] as AgentProcess).get(`/api/v1/replicaset/${replicaset_uuid}`);
    const staged = json?.data as Record<string, Record<string, { readonly master: boolean }>>;
    expect(staged[replicaset_uuid]?.[now.uuid]?.master).toBe(true);
  }
  await dead.start();
  for (const { address } of own) {
    const kind = KINDS.find((one) => sets[one].some((database) => database.address === address)) as Kind;
    await vi.waitFor(async () => expect(await clients[kind].read(address, "dead")).toBe("x"), LONG);
  }
});
