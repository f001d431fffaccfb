import { join } from "node:path";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { LEVEL_KNOWN } from "#shared/registry/level.ts";
import type { Report } from "#test/bench/report.ts";
import { askSentinelAt, SentinelSet } from "#test/bench/sentinel.ts";
import { median } from "#test/bench/statistics.ts";
import { formCluster, untilDone, type AgentProcess, type TestFleet } from "#test/support/agents.ts";
import { APPLICATION } from "#test/support/application.ts";
import { killProcessIn } from "#test/support/databases.ts";
import { Application, installedClients } from "#test/support/redis-clients/clients.ts";

const NAME = "shop";
/** Number of writes after a failover that show that a client has found the new primary. */
const WRITES = 5;
const LOOK_EVERY_MS = 10;
/** Time allowed for the replica set to recover between rounds. */
const REST_MS = 2000;

/** A Redis replica set with Sentinel endpoints, managed by either muster or Redis Sentinel. */
interface Peer {
  readonly called: string;
  readonly sentinels: readonly string[];
  readonly name: string;
  readonly login: { readonly name: string; readonly password: string };
  /** Resolves once all Redis nodes are up and one is the primary. */
  readonly settled: () => Promise<void>;
  /** Kills the primary's process. */
  readonly kill: () => Promise<void>;
  /** Performs a planned switchover. */
  readonly switch: () => Promise<void>;
}

/**
 * Measures how long each installed Redis client library cannot write after the primary is killed and after a
 * switchover. Clients are given only Sentinel addresses. Compares muster with Redis Sentinel.
 */
export async function clientsOfRedis(report: Report, fleet: TestFleet, rounds: number): Promise<void> {
  report.chapter(`clients of Redis find the next master by themselves, ${rounds} times each`);
  await measure(report, await musterPeer(fleet), rounds);
  await using set = await SentinelSet.start(APPLICATION);
  let master = await set.settled();
  let restart = (): void => {};
  const peer: Peer = {
    called: "Redis Sentinel",
    sentinels: set.sentinels,
    name: SentinelSet.NAME,
    login: APPLICATION,
    settled: async () => {
      restart();
      restart = () => {};
      master = await set.settled();
    },
    kill: async () => {
      const former = master;
      await set.kill(former);
      restart = () => set.restart(former);
    },
    switch: () => set.switch(),
  };
  await measure(report, peer, rounds);
}

async function musterPeer(fleet: TestFleet): Promise<Peer> {
  const agents = [await fleet.add(), await fleet.add(), await fleet.add()];
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  const [agent] = agents as [AgentProcess];
  await agent.until("all rules are known", async () => {
    return (await agent.get("/muster/v1/status")).json?.cluster?.level === LEVEL_KNOWN;
  });
  await order(agent, "/muster/v1/databases", { name: NAME });
  const access = async () => (await agent.get(`/muster/v1/databases/sets/${NAME}`)).json as DatabaseAccess;
  const { user, password } = await access();
  let host = "";
  return {
    called: "muster",
    sentinels: agents.map(({ address }) => `${address}:26379`),
    name: NAME,
    login: { name: user ?? "", password: password ?? "" },
    settled: async () => {
      for (;;) {
        const { nodes } = await access();
        const writer = nodes.find((node) => node.takes_writes);
        host = writer?.host ?? "";
        if (writer !== undefined) return;
        await pause(LOOK_EVERY_MS);
      }
    },
    kill: () => killProcessIn(join(agents.find(({ name }) => name === host)?.dir ?? "", "databases", NAME)),
    switch: () => order(agent, `/muster/v1/databases/sets/${NAME}/switch`, {}),
  };
}

/** Submits a job and waits for it to finish. */
async function order(agent: AgentProcess, path: string, body: object): Promise<void> {
  await untilDone(agent, await agent.post(path, body));
}

async function measure(report: Report, peer: Peer, rounds: number): Promise<void> {
  await peer.settled();
  const { name, password } = peer.login;
  await using stack = new AsyncDisposableStack();
  const applications = installedClients().map((client) =>
    stack.use(new Application(client, [peer.sentinels.join(), peer.name, name, password])),
  );
  await untilAllWrite(applications, 0);
  for (const [what, happens] of [
    ["master killed", peer.kill],
    ["planned switch", peer.switch],
  ] as const) {
    const pauses = new Map(applications.map((one) => [one, [] as number[]]));
    for (let round = 0; round < rounds; round += 1) {
      await peer.settled();
      await pause(REST_MS);
      const before = await masterOf(peer);
      const fromMs = Date.now();
      await happens();
      while ((await masterOf(peer)) === before) await pause(LOOK_EVERY_MS);
      await untilAllWrite(applications, Date.now());
      for (const [one, all] of pauses) all.push(one.longestPause(fromMs));
    }
    for (const [one, all] of pauses)
      report.row(`${peer.called}, ${what}, ${one.name}, p50`, median(all), "ms");
  }
}

async function masterOf({ sentinels: [at = ""], name }: Peer): Promise<string> {
  return (await askSentinelAt<string[]>(at, ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name])).join(":");
}

async function untilAllWrite(applications: readonly Application[], sinceMs: number): Promise<void> {
  while (applications.some(({ written }) => (written.at(-WRITES) ?? 0) <= sinceMs))
    await pause(LOOK_EVERY_MS);
}

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
