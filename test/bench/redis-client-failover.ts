import { join } from "node:path";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { rotateLeader } from "#test/bench/database-failover.ts";
import type { Report } from "#test/bench/report.ts";
import { querySentinel, SentinelSet } from "#test/bench/redis-sentinel-cluster.ts";
import { median } from "#test/bench/statistics.ts";
import {
  formCluster,
  untilJobSucceeds,
  type AgentProcess,
  type TestFleet,
} from "#test/support/fleet/agent-processes.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { killProcessIn } from "#test/support/database-hosts.ts";
import { RedisClientApp, installedClients } from "#test/support/clients/redis/clients.ts";

const NAME = "shop";
/** Number of writes after a failover that show that a client has found the new primary. */
const WRITES = 5;
const POLL_INTERVAL_MS = 10;
/** Time allowed for the replica set to recover between rounds. */
const RECOVERY_MS = 2000;

/** A Redis replica set with Sentinel endpoints, managed by either muster or Redis Sentinel. */
interface Deployment {
  readonly label: string;
  readonly sentinels: readonly string[];
  readonly name: string;
  readonly login: { readonly name: string; readonly password: string };
  /** Resolves once all Redis nodes are up and one is the primary. */
  readonly settled: () => Promise<void>;
  /** Keeps earlier rounds from delaying the next failover. */
  readonly prepare?: (round: number) => Promise<void>;
  /** Kills the primary's process. */
  readonly kill: () => Promise<void>;
  /** Performs a planned switchover. */
  readonly switch: () => Promise<void>;
}

/**
 * Measures how long each installed Redis client library cannot write after the primary is killed and after a
 * switchover. Clients are given only Sentinel addresses. Compares muster with Redis Sentinel.
 */
export async function benchRedisClientFailover(
  report: Report,
  fleet: TestFleet,
  rounds: number,
): Promise<void> {
  report.chapter(`Redis clients find the new primary automatically, ${rounds} times each`);
  await measure(report, await deployWithMuster(fleet), rounds);
  await using set = await SentinelSet.start(APPLICATION);
  let primary = await set.settled();
  let restart = (): void => {};
  const deployment: Deployment = {
    label: "Redis Sentinel",
    sentinels: set.sentinels,
    name: SentinelSet.NAME,
    login: APPLICATION,
    settled: async () => {
      restart();
      restart = () => {};
      primary = await set.settled();
    },
    kill: async () => {
      const former = primary;
      await set.kill(former);
      restart = () => set.restart(former);
    },
    switch: () => set.switch(),
  };
  await measure(report, deployment, rounds);
}

async function deployWithMuster(fleet: TestFleet): Promise<Deployment> {
  const agents = [await fleet.add(), await fleet.add(), await fleet.add()];
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  const [agent] = agents as [AgentProcess];
  await runJob(agent, "/muster/v1/databases", { name: NAME, durability: "fast" });
  const access = async () => (await agent.get(`/muster/v1/databases/sets/${NAME}`)).json as DatabaseAccess;
  const { user, password } = await access();
  let host = "";
  return {
    label: "muster",
    sentinels: agents.map(({ address }) => `${address}:26379`),
    name: NAME,
    login: { name: user ?? "", password: password ?? "" },
    settled: async () => {
      for (;;) {
        const { nodes } = await access();
        const writer = nodes.find((node) => node.takes_writes);
        host = writer?.host ?? "";
        if (writer !== undefined) return;
        await pause(POLL_INTERVAL_MS);
      }
    },
    prepare: (round) => rotateLeader(agents, round),
    kill: () => killProcessIn(join(agents.find(({ name }) => name === host)?.dir ?? "", "databases", NAME)),
    switch: () => runJob(agent, `/muster/v1/databases/sets/${NAME}/switch`, {}),
  };
}

/** Submits a job and waits for it to finish. */
async function runJob(agent: AgentProcess, path: string, body: object): Promise<void> {
  await untilJobSucceeds(agent, await agent.post(path, body));
}

async function measure(report: Report, deployment: Deployment, rounds: number): Promise<void> {
  await deployment.settled();
  const { name, password } = deployment.login;
  await using stack = new AsyncDisposableStack();
  const applications = installedClients().map((client) =>
    stack.use(new RedisClientApp(client, [deployment.sentinels.join(), deployment.name, name, password])),
  );
  await untilAllWrite(applications, 0);
  for (const [what, trigger] of [
    ["primary killed", deployment.kill],
    ["switchover", deployment.switch],
  ] as const) {
    const pauses = new Map(applications.map((one) => [one, [] as number[]]));
    for (let round = 0; round < rounds; round += 1) {
      await deployment.prepare?.(round);
      await deployment.settled();
      await pause(RECOVERY_MS);
      const before = await primaryOf(deployment);
      const fromMs = Date.now();
      await trigger();
      while ((await primaryOf(deployment)) === before) await pause(POLL_INTERVAL_MS);
      await untilAllWrite(applications, Date.now());
      for (const [one, all] of pauses) all.push(one.longestPause(fromMs));
    }
    for (const [one, all] of pauses)
      report.row(`${deployment.label}, ${what}, ${one.name}, p50`, median(all), "ms");
  }
}

async function primaryOf({ sentinels: [at = ""], name }: Deployment): Promise<string> {
  return (await querySentinel<string[]>(at, ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name])).join(":");
}

async function untilAllWrite(applications: readonly RedisClientApp[], sinceMs: number): Promise<void> {
  while (applications.some(({ written }) => (written.at(-WRITES) ?? 0) <= sinceMs))
    await pause(POLL_INTERVAL_MS);
}

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
