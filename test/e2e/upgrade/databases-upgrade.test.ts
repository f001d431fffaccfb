import { execFile } from "node:child_process";
import { promisify } from "node:util";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { RedisClient, TarantoolClient, type TestClient } from "#test/integration/engines/database-clients.ts";
import {
  formCluster,
  MAIN,
  MUSTER,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import {
  addDatabaseHost,
  waitForDetection,
  KINDS,
  killWithWatchdog,
  pidIn,
  stageSet,
  type Database,
  type Kind,
} from "#test/support/database-hosts.ts";
import { RecordingWriter } from "#test/support/instances/recording-writer.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { untilClusterHealthy } from "#test/e2e/cluster/cluster-helpers.ts";
import { expectAgreement, expectNoDivergence } from "./upgrade-helpers.ts";

// Tests a rolling agent upgrade from the previous release while applications write to the hosts' replica sets.

const LONG = { timeout: 60_000, interval: 200 };
const run = promisify(execFile);

let released: ReleasedAgent;
let clients: Record<Kind, TestClient>;
const shared = new AsyncDisposableStack();

beforeAll(async () => {
  released = shared.use(await ReleasedAgent.unpack());
  clients = {
    tarantool: shared.use(await TarantoolClient.start(APPLICATION)),
    redis: shared.use(new RedisClient(APPLICATION)),
  };
});
afterAll(() => shared.disposeAsync());

/** An applied replica set, with the desired primary listed first, and a client that writes to it. */
interface SetUnderLoad {
  readonly kind: Kind;
  readonly members: readonly Database[];
  readonly ledger: RecordingWriter;
}

const writeKey = ({ kind, address }: Database, key: string) => clients[kind].write(address, key, "x");

/** Waits until every node of the replica set has all writes acknowledged so far. */
async function expectNoLostWrites({ kind, members, ledger }: SetUnderLoad): Promise<void> {
  const keys = [...ledger.keys];
  for (const { name, address } of members) {
    await vi.waitFor(
      async () => expect(await clients[kind].missing(address, keys), `missing at ${name}`).toEqual([]),
      LONG,
    );
  }
}

/** Three hosts, initially on a release, each with one database per engine under write load. */
class Cluster implements AsyncDisposable {
  readonly agents: AgentProcess[] = [];
  readonly databases: Database[] = [];
  readonly sets: SetUnderLoad[] = [];
  /** Node uuids by database name. */
  readonly #uuids = new Map<string, string>();
  readonly #stack = new AsyncDisposableStack();

  /** @param first Index of the initial primary's host, per engine. */
  static async startUnderLoad(first: Readonly<Record<Kind, number>>): Promise<Cluster> {
    const cluster = new Cluster();
    try {
      await cluster.#start(first);
      return cluster;
    } catch (error) {
      await cluster[Symbol.asyncDispose]();
      throw error;
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }

  async #start(first: Readonly<Record<Kind, number>>): Promise<void> {
    const fleet = this.#stack.use(await TestFleet.create({ main: released.main }));
    this.#stack.defer(async () => {
      await Promise.all(this.agents.map((agent) => agent.stop("SIGKILL")));
      for (const database of this.databases) await killWithWatchdog(database);
    });
    for (let n = 1; n <= 3; n += 1) this.databases.push(...(await addDatabaseHost(fleet)));
    this.agents.push(...fleet.agents);
    const [asked] = this.agents as [AgentProcess];
    await Promise.all(this.agents.map((agent) => agent.start()));
    await formCluster(this.agents);
    await asked.until("makes a node group", async () => {
      return (await asked.post("/muster/v1/groups", { name: "spare", tags: ["hall-2"] })).status === 201;
    });
    expect((await asked.post("/muster/v1/tokens", { ttl_s: 6000, note: "later" })).status).toBe(201);
    expect((await asked.post("/api/v1/zone", { name: "zone" })).status).toBe(200);
    for (const kind of KINDS) {
      const members = this.#members(kind, this.agents[first[kind]]);
      const uuids = await waitForDetection(asked, members);
      for (const [at, { name }] of members.entries()) this.#uuids.set(name, uuids[at] ?? "");
      await stageSet(asked, members, uuids);
    }
    expect((await asked.post("/api/v1/version", undefined)).status).toBe(200);
    for (const kind of KINDS) {
      const members = this.#members(kind, this.agents[first[kind]]);
      await vi.waitFor(() => writeKey(members[0] as Database, "first"), LONG);
      const places = members.map((database) => ({
        name: database.name,
        write: (key: string) => writeKey(database, key),
      }));
      this.sets.push({ kind, members, ledger: this.#stack.use(new RecordingWriter(kind, places)) });
    }
  }

  /** Requests a switchover of every replica set to the given agent's host. */
  async switchTo(agent: AgentProcess): Promise<void> {
    const sets = (await agent.get("/api/v1/replicaset")).json?.data as Record<string, object>;
    const own = this.databases.filter(({ host }) => host === agent);
    for (const { name } of own) {
      const node = this.#uuids.get(name) ?? "";
      const set = Object.keys(sets).find((uuid) => node in (sets[uuid] ?? {}));
      const asked = await agent.post(`/api/v1/replicaset/${set}/master`, { instance_uuid: node });
      expect(asked.status).toBe(200);
    }
    expect((await agent.post("/api/v1/version", undefined)).status).toBe(200);
  }

  #members(kind: Kind, primary: AgentProcess | undefined): readonly Database[] {
    const all = this.databases.filter((database) => database.kind === kind);
    return all.toSorted((a, b) => Number(b.host === primary) - Number(a.host === primary));
  }
}

/** Returns the operator-entered records from the agent's registry backup. */
async function storedConfigOf(agent: AgentProcess): Promise<object> {
  const { status, text } = await agent.get("/muster/v1/backup");
  expect(status).toBe(200);
  const state = JSON.parse(text.slice(text.indexOf("\n"))) as Record<string, unknown>;
  const names = ["zones", "nodes", "users", "tokens", "groups", "configVersions"];
  const { changedAt: _, ...cluster } = state["cluster"] as Record<string, unknown>;
  return { cluster, ...Object.fromEntries(names.map((name) => [name, state[name]])) };
}

async function start(agent: AgentProcess, main: string): Promise<void> {
  agent.main = main;
  await agent.start();
}

/** Restarts an agent on another version, as a host upgrade does, while databases keep serving writes. */
async function replace(agent: AgentProcess, main: string, cluster: Cluster): Promise<void> {
  const { agents, databases, sets } = cluster;
  // Under load, shutdown may time out while the agent configures a database. No writes may be lost then.
  if ((await agent.stop()) !== 0)
    await expect.poll(() => agent.output).toMatch(/could not stop in order|graceful shutdown timed out/);
  const before = agent.output.length;
  await start(agent, main);
  const found = () =>
    agent.output.slice(before).match(/.*(?:found an? \w+ running|adopted a running process).*/g) ?? [];
  for (const { host, workDir } of databases)
    if (host === agent) await vi.waitFor(() => expect(found().join("\n")).toContain(`"${workDir}"`), LONG);
  await untilClusterHealthy(agent, agents.length);
  for (const { ledger } of sets) await ledger.untilMore(10);
}

async function untilNewestRules({ agents }: Cluster): Promise<void> {
  const { socketPath } = agents[0] as AgentProcess;
  const status = [MUSTER, "status", "--url", `unix:${socketPath}`];
  await vi.waitFor(
    async () =>
      expect((await run(process.execPath, status)).stdout).toMatch(
        new RegExp(`^rules level +${SUPPORTED_LEVEL}$`, "m"),
      ),
    LONG,
  );
}

/** Returns the database that acknowledged the latest write. */
function primaryOf({ members, ledger }: SetUnderLoad): Database {
  const last = ledger.acknowledged.at(-1)?.by;
  return members.find(({ name }) => name === last) as Database;
}

const UPGRADE_ORDERS = [
  { before: "tarantool", after: "redis", first: { tarantool: 0, redis: 2 } },
  { before: "redis", after: "tarantool", first: { tarantool: 2, redis: 0 } },
];

test.each(UPGRADE_ORDERS)(
  "a rolling upgrade loses no writes with the $before primary's host first and the $after primary's last",
  async ({ first }) => {
    await using cluster = await Cluster.startUnderLoad(first);
    const { agents, sets } = cluster;
    const [asked] = agents as [AgentProcess];
    const before = await storedConfigOf(asked);
    const pids = () => Promise.all(cluster.databases.map(({ workDir }) => pidIn(workDir)));
    const pidsBefore = await pids();

    await replace(asked, MAIN, cluster);
    // Downgrade the agent again, which is allowed while other agents still run the old version.
    await replace(asked, released.main, cluster);
    for (const agent of agents) await replace(agent, MAIN, cluster);
    await untilNewestRules(cluster);
    expect(await storedConfigOf(asked)).toEqual(before);
    expect(await pids()).toEqual(pidsBefore);
    for (const set of sets) await expectNoLostWrites(set);

    // Lease watchdogs started by the old agents must still fence a primary whose agent dies.
    for (const set of sets) {
      const former = primaryOf(set);
      await former.host.stop("SIGKILL");
      await vi.waitFor(() => expect(primaryOf(set)).not.toBe(former), LONG);
      await expect(writeKey(former, "late")).rejects.toThrow();
      await start(former.host, MAIN);
      await untilClusterHealthy(former.host, agents.length);
    }
    await expectAgreement(agents);
    expectNoDivergence(agents);
  },
);

test("upgrading agents during a switchover loses no writes", async () => {
  await using cluster = await Cluster.startUnderLoad({ tarantool: 0, redis: 0 });
  const { agents, sets } = cluster;
  for (const [at, agent] of agents.entries()) {
    const next = agents[(at + 1) % agents.length] as AgentProcess;
    await cluster.switchTo(next);
    await replace(agent, MAIN, cluster);
    // An agent that stops before it reports its primary's final position turns the switchover into an election.
    if (sets.some((set) => primaryOf(set).host !== next)) await cluster.switchTo(next);
    for (const set of sets) await vi.waitFor(() => expect(primaryOf(set).host).toBe(next), LONG);
  }
  await untilNewestRules(cluster);
  for (const set of sets) await expectNoLostWrites(set);
  await expectAgreement(agents);
});

test("old and new agents switch over and fail over without losing writes", async () => {
  await using cluster = await Cluster.startUnderLoad({ tarantool: 0, redis: 0 });
  const { agents, sets } = cluster;
  await replace(agents[2] as AgentProcess, MAIN, cluster);
  for (const agent of agents.toReversed()) {
    await cluster.switchTo(agent);
    for (const set of sets) await vi.waitFor(() => expect(primaryOf(set).host).toBe(agent), LONG);
    for (const set of sets) await expectNoLostWrites(set);
    await agent.stop("SIGKILL");
    for (const set of sets) await vi.waitFor(() => expect(primaryOf(set).host).not.toBe(agent), LONG);
    await agent.start();
    await untilClusterHealthy(agent, agents.length);
    for (const set of sets) await expectNoLostWrites(set);
  }
  await expectAgreement(agents);
});
