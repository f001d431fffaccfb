import {
  AUTH,
  leaderOf,
  untilVoters,
  type AgentProcess,
  type TestFleet,
} from "#test/support/fleet/agent-processes.ts";
import { BaselineCluster } from "#test/bench/baseline-cluster.ts";
import { EtcdCluster } from "#test/bench/etcd-cluster.ts";
import { runLoad, type LoadResult, type LoadRequest } from "#test/bench/load-generator.ts";
import type { Report } from "#test/bench/report.ts";
import { median, percentile } from "#test/bench/statistics.ts";

const CLIENTS = [1, 64];
const SETTLE_MS = 35_000;
/**
 * Unmeasured rounds before each client count, equal for all products. V8 optimizes for the current load, so a run with
 * many clients does not warm up the single-client path, and the first seconds do not represent a long-running agent.
 */
const WARM_UP_ROUNDS = 4;

interface Case {
  readonly label: string;
  readonly request: () => Promise<LoadRequest>;
  /** Maximum number of concurrent clients that the server supports. */
  readonly clientsMax?: number;
}

/**
 * Measures commit latency and throughput. The products take turns under equal conditions: three voters, fsync,
 * loopback, the same disk and the same load generator.
 */
export async function benchCommits(
  report: Report,
  fleet: TestFleet,
  runs: number,
  seconds: number,
): Promise<void> {
  report.chapter(
    `commit: three voters, one record overwritten repeatedly, ${runs} runs of ${seconds} s, interleaved`,
  );
  const agents = await fleet.startCluster(3);
  await untilVoters(agents, 3);
  const ours = await registerNode(agents);
  const cases: readonly Case[] = [
    { label: "muster (PUT over HTTP/1.1)", request: async () => ours(await leaderOf(agents)) },
    { label: "etcd (put over gRPC)", request: () => etcd.put("bench", "x".repeat(100)) },
    {
      label: "etcd, peer encryption and authentication",
      request: () => securedEtcd.put("bench", "x".repeat(100)),
    },
    {
      label: "three minimal Node.js processes",
      request: async () => bare.writeRequest("x".repeat(100)),
      clientsMax: 1,
    },
  ];
  await using etcd = await EtcdCluster.start();
  await using securedEtcd = await EtcdCluster.start({ secured: true });
  await using bare = await BaselineCluster.start();
  // Measure the steady state: after a while, an idle agent frees what only its startup needed.
  await new Promise((resolve) => setTimeout(resolve, SETTLE_MS));
  for (const clients of CLIENTS) {
    const results = new Map<Case, LoadResult[]>();
    const measured = cases.filter(({ clientsMax = Infinity }) => clients <= clientsMax);
    for (let round = 0; round < WARM_UP_ROUNDS + runs; round += 1) {
      for (const one of measured) {
        const done = await runLoad(await one.request(), clients, seconds);
        if (round >= WARM_UP_ROUNDS) results.set(one, [...(results.get(one) ?? []), done]);
      }
    }
    const plural = clients === 1 ? "client" : "clients";
    for (const [{ label }, all] of results) {
      const of = (value: (one: LoadResult) => number): number => median(all.map(value));
      report.row(
        `${label}, ${clients} ${plural}, p50`,
        of(({ latencies }) => median(latencies)),
        "ms",
      );
      report.row(
        `${label}, ${clients} ${plural}, p99`,
        of(({ latencies }) => percentile(latencies, 0.99)),
        "ms",
      );
      report.row(
        `${label}, ${clients} ${plural}`,
        of(({ perSecond }) => perSecond),
        "writes/s",
      );
    }
  }
}

/** Registers a node. Returns a function that builds a request to overwrite its record at a given agent. */
async function registerNode(agents: readonly AgentProcess[]): Promise<(agent: AgentProcess) => LoadRequest> {
  const [first] = agents as [AgentProcess];
  const zone = (await first.post("/api/v1/zone", { name: "bench" })).json.data.id as number;
  const [node] = (await first.get("/api/v1/registry/nodes/new")).json.data as { uuid: string }[];
  const uuid = node?.uuid ?? "";
  const response = await first.post("/api/v1/registry/node", {
    zone_id: zone,
    uuid,
    uri: "bench:3301",
    cfg: {},
  });
  if (response.status !== 200) throw new Error(response.text);
  const body = JSON.stringify({ cfg: { value: "x".repeat(100) } });
  return (agent) => ({
    url: `${agent.plainUrl}/api/v1/registry/node/${uuid}`,
    http1: true,
    headers: [
      ":method: PUT",
      `authorization: Basic ${Buffer.from(AUTH).toString("base64")}`,
      "content-type: application/json",
    ],
    body,
  });
}
