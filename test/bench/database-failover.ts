import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import type { Report } from "#test/bench/report.ts";
import { SentinelSet } from "#test/bench/redis-sentinel-cluster.ts";
import { median } from "#test/bench/statistics.ts";
import { RedisClient, TarantoolClient, type TestClient } from "#test/integration/engines/database-clients.ts";
import { AUTH, formCluster, type AgentProcess, type TestFleet } from "#test/support/fleet/agent-processes.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import {
  addDatabaseHost,
  waitForDetection,
  killDatabase,
  killWithWatchdog,
  KINDS,
  stageSet,
  type Database,
  type Kind,
} from "#test/support/database-hosts.ts";

/** Interval between write attempts while clients search for the new primary. */
const RETRY_INTERVAL_MS = 10;
/** Time for the replica set to recover and for the last failover to stop counting as recent. */
const RECOVERY_MS = 1000;

type Clients = Readonly<Record<Kind, TestClient>>;

/**
 * Measures the time from killing a primary, or its whole host, until another node accepts a write. Three hosts each run
 * Tarantool and Redis. The killed-process case is compared with Redis Sentinel.
 */
export async function benchDatabaseFailover(report: Report, fleet: TestFleet, rounds: number): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const clients: Clients = {
    tarantool: stack.use(await TarantoolClient.start(APPLICATION)),
    redis: stack.use(new RedisClient(APPLICATION)),
  };
  report.chapter(`primary killed → new primary accepts a write, ${rounds} times each`);
  const databases = await startDatabases(fleet);
  stack.defer(async () => {
    await Promise.all(fleet.agents.map((agent) => agent.stop("SIGKILL")));
    for (const database of databases) await killWithWatchdog(database);
  });

  for (const kind of KINDS) {
    const own = databases.filter((database) => database.kind === kind);
    const gaps: number[] = [];
    for (let round = 0; round < rounds; round += 1) {
      await rotateLeader(fleet.agents, round);
      const primary = await waitForReplication(clients[kind], own);
      gaps.push(await gapAfter(clients[kind], own, primary, () => killDatabase(primary)));
    }
    reportGaps(report, `${kind}, kill -9 of its process`, gaps);
  }
  for (const kind of KINDS) {
    const own = databases.filter((database) => database.kind === kind);
    const gaps: number[] = [];
    for (let round = 0; round < rounds; round += 1) {
      await rotateLeader(fleet.agents, round);
      const primary = await waitForReplication(clients[kind], own);
      const { host } = primary;
      const onHost = databases.filter((database) => database.host === host);
      const kill = async (): Promise<void> => {
        host.signal("SIGKILL");
        await Promise.all(onHost.map(killWithWatchdog));
      };
      gaps.push(await gapAfter(clients[kind], own, primary, kill));
      await host.stop("SIGKILL");
      await host.start();
    }
    reportGaps(report, `${kind}, kill -9 of its host's agent and databases`, gaps);
  }
  await measureSentinel(report, rounds);
}

/**
 * Makes a different agent the leader in each round, including the primary's own. A leader that has performed many
 * failovers waits increasingly long before the next one.
 */
export async function rotateLeader(agents: readonly AgentProcess[], round: number): Promise<void> {
  const next = agents[round % agents.length] as AgentProcess;
  await next.until("it leads", async () => {
    const response = await next.post("/muster/v1/leader", { to: next.name });
    return response.status === 200;
  });
}

async function measureSentinel(report: Report, rounds: number): Promise<void> {
  await using set = await SentinelSet.start();
  await using client = new RedisClient(null);
  const own = set.addresses.map((address) => ({ address }));
  const gaps: number[] = [];
  for (let round = 0; round < rounds; round += 1) {
    const address = await set.settled();
    const primary = own.find((one) => one.address === address) ?? { address };
    gaps.push(await gapAfter(client, own, primary, () => set.kill(address)));
    set.restart(address);
  }
  reportGaps(report, `Redis Sentinel, kill -9 of the primary, down after ${ENGINE_LEASE_MS} ms`, gaps);
}

function reportGaps(report: Report, what: string, gaps: readonly number[]): void {
  report.row(`${what}, p50`, median(gaps), "ms");
  report.row(`${what}, slowest`, Math.max(...gaps), "ms");
}

async function startDatabases(fleet: TestFleet): Promise<readonly Database[]> {
  const hosts = [await addDatabaseHost(fleet), await addDatabaseHost(fleet), await addDatabaseHost(fleet)];
  const agents = hosts.map(([database]) => (database as Database).host);
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  const [agent] = agents as [AgentProcess];
  await agent.call("/api/v1/zone", { method: "POST", body: { name: "zone" }, auth: AUTH });
  for (const kind of KINDS) {
    const own = hosts.flat().filter((database) => database.kind === kind);
    await stageSet(agent, own, await waitForDetection(agent, own));
  }
  await agent.call("/api/v1/version", { method: "POST", auth: AUTH });
  return hosts.flat();
}

/** Waits until a write to the primary is readable on every node, and returns the primary. */
async function waitForReplication(client: TestClient, databases: readonly Database[]): Promise<Database> {
  const key = `whole ${performance.now()}`;
  const primary = await firstToWrite(client, databases, key);
  for (const { address } of databases) {
    while ((await client.read(address, key).catch(() => null)) !== "x") await pause(RETRY_INTERVAL_MS);
  }
  await pause(RECOVERY_MS);
  return primary;
}

/** Returns the milliseconds from killing the primary until another node accepts a write. */
async function gapAfter<D extends { readonly address: string }>(
  client: TestClient,
  databases: readonly D[],
  primary: D,
  kill: () => Promise<void>,
): Promise<number> {
  const killedMs = performance.now();
  await kill();
  const others = databases.filter((database) => database !== primary);
  await firstToWrite(client, others, `after ${killedMs}`);
  return performance.now() - killedMs;
}

async function firstToWrite<D extends { readonly address: string }>(
  client: TestClient,
  databases: readonly D[],
  key: string,
): Promise<D> {
  for (;;) {
    for (const database of databases) {
      const takes = client.write(database.address, key, "x").then(
        () => true,
        () => false,
      );
      if (await takes) return database;
    }
    await pause(RETRY_INTERVAL_MS);
  }
}

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
