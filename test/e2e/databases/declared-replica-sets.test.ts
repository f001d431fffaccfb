import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";

import { afterAll, beforeAll, beforeEach, expect, test, vi } from "vitest";

import { AdminConsole } from "#agent/databases/engines/tarantool/admin-console.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { RedisClient, TarantoolClient, type TestClient } from "#test/integration/engines/database-clients.ts";
import {
  AUTH,
  formCluster,
  leaderOf,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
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
import { RecordingWriter } from "#test/support/instances/recording-writer.ts";

import { untilClusterHealthy } from "#test/e2e/cluster/cluster-helpers.ts";
import { makeLeader } from "#test/e2e/upgrade/upgrade-helpers.ts";
import { primaryRecordOf } from "./primary-record.ts";

// Tests manually declared replica sets on three hosts, each with Tarantool and Redis.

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
  await declareSets();
});
beforeEach(untilSetsHealthy);
afterAll(() => stack.disposeAsync());

const api = async (path: string, body: unknown, method = "POST") => {
  const [agent] = agents as [AgentProcess];
  const response = await agent.call(path, { method, body, auth: AUTH });
  expect(response.status, response.text).toBe(200);
  return response.json?.data as Record<string, unknown>;
};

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

/** Applies one replica set per engine from the detected nodes, with the primaries on the first host. */
async function declareSets(): Promise<void> {
  const [agent] = agents as [AgentProcess];
  for (const kind of KINDS) {
    const uuids = await waitForDetection(agent, sets[kind]);
    for (const [at, database] of sets[kind].entries()) database.uuid = uuids[at] ?? "";
  }
  await api("/api/v1/zone", { name: "zone" });
  for (const kind of KINDS) {
    const uuids = sets[kind].map(({ uuid }) => uuid);
    await stageSet(agent, sets[kind], uuids);
  }
  await api("/api/v1/version", undefined);
  for (const kind of KINDS) {
    const [primary] = sets[kind] as [Database];
    await vi.waitFor(() => clients[kind].write(primary.address, "declared", "x"), LONG);
  }
}

/** Waits until all hosts are up and each set has a primary with two in-sync replicas. */
async function untilSetsHealthy(): Promise<void> {
  for (const agent of agents) await untilClusterHealthy(agent, agents.length);
  const [first] = agents as [AgentProcess];
  for (const kind of KINDS) {
    await vi.waitFor(async () => {
      const { uuid, replicaset_uuid } = await storageOf(kind);
      const access = (await first.get(`/muster/v1/databases/sets/${replicaset_uuid}`)).json as DatabaseAccess;
      expect(access.nodes.map(({ state }) => state)).toEqual(["writes", "follows", "follows"]);
      expect((await primaryRecordOf(first, uuid))?.synced).toHaveLength(2);
    }, LONG);
  }
}

/** Publishes the staged configuration, waits until every node has applied it, and returns its version. */
async function applyVersion(): Promise<number> {
  const version = (await api("/api/v1/version", undefined))["version"] as number;
  for (const { uuid } of KINDS.flatMap((kind) => sets[kind])) {
    const node = async () => (await api(`/api/v1/registry/node/${uuid}`, undefined, "GET"))[uuid];
    await vi.waitFor(async () => expect(await node()).toMatchObject({ applied_version: version }), LONG);
  }
  return version;
}

async function movePrimariesTo(host: AgentProcess): Promise<void> {
  for (const kind of KINDS) {
    const { uuid, replicaset_uuid } = await storageOf(kind);
    const instance_uuid = sets[kind].find((database) => database.host === host)?.uuid;
    if (instance_uuid !== uuid) await api(`/api/v1/replicaset/${replicaset_uuid}/master`, { instance_uuid });
  }
  await api("/api/v1/version", undefined);
  for (const kind of KINDS)
    await vi.waitFor(async () => expect((await primaryOf(kind)).host.name).toBe(host.name), LONG);
  await untilSetsHealthy();
}

test("an applied set replicates from the primary to read-only replicas", async () => {
  for (const kind of KINDS) {
    const primary = await primaryOf(kind);
    const replicas = sets[kind].filter((database) => database !== primary);
    await vi.waitFor(() => clients[kind].write(primary.address, "first", "x"), LONG);
    for (const { address } of replicas) {
      await vi.waitFor(async () => expect(await clients[kind].read(address, "first")).toBe("x"), LONG);
      await expect(clients[kind].write(address, "second", "x")).rejects.toThrow();
    }
  }
});

/** Returns how many database reconfigurations each agent has logged for versions from `fromVersion` on. */
const changes = (fromVersion = 0) =>
  agents.map(({ output }) => {
    const lines = output.split("\n").slice(0, -1);
    return lines
      .filter((line) => line.includes("applied the configuration to a database"))
      .filter((line) => (JSON.parse(line) as { version: number }).version >= fromVersion).length;
  });

const untilOnlySecondHasChanged = (version: number) =>
  vi.waitFor(() => expect(changes(version)).toEqual([0, 1, 0]), LONG);

test("one option is changed on one database, survives an invalid version, and is rolled back", async () => {
  const original = await applyVersion();
  await changeOneOption();
  await rejectInvalidOptionAndRollBack(original);
});

async function changeOneOption(): Promise<void> {
  const { uuid } = sets.tarantool[1] as Database;
  await api(`/api/v1/registry/node/${uuid}`, { cfg: { readahead: 32_640 } }, "PUT");
  const version = await applyVersion();
  await untilOnlySecondHasChanged(version);
  // Prove that no further reconfiguration follows.
  await pause(1000);
  await untilOnlySecondHasChanged(version);
}

async function rejectInvalidOptionAndRollBack(original: number): Promise<void> {
  const { uuid, workDir } = sets.tarantool[1] as Database;
  const pid = await pidIn(workDir);
  const node = async () => (await api(`/api/v1/registry/node/${uuid}`, undefined, "GET"))[uuid];
  const stage = (cfg: object) => api(`/api/v1/registry/node/${uuid}`, { cfg }, "PUT");
  const program = `return require('digest').base64_encode(require('json').encode({box.cfg.readahead}), {nowrap = true})`;
  const readahead = () =>
    new AdminConsole(new SystemClock(), join(workDir, "admin.sock")).run(program, ["", {}], 10_000);
  expect(await readahead()).toEqual([32_640]);
  // This `memtx_memory` value, taken from the API reference's example, would terminate Tarantool.
  await stage({ memtx_memory: 100_000 });
  const refused = await (agents[0] as AgentProcess).call("/api/v1/version", { method: "POST", auth: AUTH });
  expect([refused.status, refused.text]).toEqual([
    400,
    expect.stringContaining("memtx_memory: must be a number from"),
  ]);
  expect(await node()).toMatchObject({ applied_version: original + 1, error: null });
  expect(await readahead()).toEqual([32_640]);
  await stage({ readahead: 32_640 });
  const version = original + 2;
  expect(await api(`/api/v1/version/${original}/rollback`, undefined)).toEqual({ version });
  await vi.waitFor(
    async () => expect(await node()).toMatchObject({ applied_version: version, error: null, cfg: {} }),
    LONG,
  );
  expect(await readahead()).toEqual([16_320]);
  await untilOnlySecondHasChanged(version);
  expect(await pidIn(workDir)).toBe(pid);
}

test("restarting agents does not restart or reconfigure databases", async () => {
  const [first, ...others] = agents as [AgentProcess, ...AgentProcess[]];
  // With the leader and the primaries on the first host, restarting the others causes no failover.
  if ((await leaderOf(agents)) !== first) await makeLeader(first);
  await movePrimariesTo(first);
  // Once a further version is applied, no reconfiguration for the switchover is pending.
  await applyVersion();
  const pids = () => Promise.all(KINDS.flatMap((kind) => sets[kind]).map(({ workDir }) => pidIn(workDir)));
  const before = { pids: await pids(), changes: changes() };
  const restart = async (agent: AgentProcess) => {
    await agent.stop();
    await agent.start();
    await agent.untilState("completed");
  };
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
  await movePrimariesTo((await primaryOf("tarantool")).host);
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

test.each(KINDS)("a version that switches the primary of a %s set loses no writes", async (kind) => {
  const before = await primaryOf(kind);
  const next = sets[kind].find((database) => database !== before) as Database;
  const targets = sets[kind].map(({ name, address }) => ({
    name,
    write: (key: string) => clients[kind].write(address, key, "x"),
  }));
  await using writer = new RecordingWriter(kind, targets, 0);
  await writer.untilMore(50, before.name);
  const { replicaset_uuid } = await storageOf(kind);
  await api(`/api/v1/replicaset/${replicaset_uuid}/master`, { instance_uuid: next.uuid });
  await api("/api/v1/version", undefined);
  await vi.waitFor(async () => expect(await primaryOf(kind)).toBe(next), LONG);
  await vi.waitFor(() => clients[kind].write(next.address, "switched", "x"), LONG);
  await writer.untilMore(50, next.name);
  await writer[Symbol.asyncDispose]();
  expect(await clients[kind].missing(next.address, writer.keys)).toEqual([]);
});

test("a dead host's primaries fail over, also in the staged configuration, and return as replicas", async () => {
  const dead = agents.at(-1) as AgentProcess;
  const own = KINDS.flatMap((kind) => sets[kind]).filter(({ host }) => host === dead);
  await movePrimariesTo(dead);
  for (const kind of KINDS) {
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
