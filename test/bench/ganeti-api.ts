import { runLoad, type LoadRequest } from "#test/bench/load-generator.ts";
import { withServer } from "#test/bench/read-throughput.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";
import {
  AUTH,
  formCluster,
  leaderOf,
  type AgentProcess,
  type TestFleet,
} from "#test/support/fleet/agent-processes.ts";

const CLIENTS = [1, 8];
const READS = ["/version", "/2/info", "/2/nodes?bulk=1", "/2/instances?bulk=1"];
const INSTANCES = 20;
const NODES_MANY = 1000;
const INSTANCES_MANY = 10_000;

/** Measures common Ganeti API calls on a real cluster, then the reads on a registry with many hosts. */
export async function benchGanetiApi(
  report: Report,
  fleet: TestFleet,
  runs: number,
  seconds: number,
): Promise<void> {
  const images = JSON.stringify([{ name: "nothing", kind: "fake" }]);
  const agents = await Promise.all([1, 2, 3].map(() => fleet.add({ MUSTER_IMAGES: images })));
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  const leader = await leaderOf(agents);
  await leader.until(
    "there can be jobs",
    async () => (await runJob(leader, "PUT", "/2/tags?tag=first")) !== null,
  );

  report.chapter(`Ganeti's API: ${INSTANCES} no-op instances created sequentially, three hosts`);
  const began = performance.now();
  const took: number[] = [];
  for (let n = 0; n < INSTANCES; n += 1) {
    const at = performance.now();
    await createInstance(leader, `i${n}`);
    took.push(performance.now() - at);
  }
  report.row("per instance, until its job has succeeded, p50", median(took), "ms");
  report.row("all", performance.now() - began, "ms");

  report.chapter(`Ganeti's API: three hosts, ${INSTANCES} instances, ${runs} runs of ${seconds} s`);
  for (const path of READS) await measureReads(report, leader.plainUrl, path, AUTH, runs, seconds);
  const tag: LoadRequest = {
    ...buildRequest(leader.plainUrl, "/2/tags?tag=bench", AUTH, "PUT"),
    body: "null",
  };
  for (const clients of CLIENTS) {
    const results = [];
    for (let run = 0; run < runs; run += 1) results.push(await runLoad(tag, clients, seconds));
    const what = `a tag job until it has succeeded, ${clients === 1 ? "1 client" : `${clients} clients`}`;
    report.row(`${what}, p50`, median(results.map(({ latencies }) => median(latencies))), "ms");
    report.row(what, median(results.map(({ perSecond }) => perSecond)), "jobs/s");
  }

  await withServer(
    new URL("ganeti-server.ts", import.meta.url),
    [NODES_MANY, INSTANCES_MANY],
    async ({ plainUrl }) => {
      const size = `${NODES_MANY} hosts, ${INSTANCES_MANY} instances`;
      report.chapter(`Ganeti's API: ${size} in a single-agent registry, ${runs} runs of ${seconds} s`);
      for (const path of READS) {
        const at = performance.now();
        const headers = { authorization: `Basic ${Buffer.from("admin:secret").toString("base64")}` };
        await (await fetch(`${plainUrl}${path}`, { headers })).arrayBuffer();
        report.row(`${path}, first request`, performance.now() - at, "ms");
        await measureReads(report, plainUrl, path, "admin:secret", runs, seconds);
      }
    },
  );
}

async function measureReads(
  report: Report,
  url: string,
  path: string,
  auth: string,
  runs: number,
  seconds: number,
): Promise<void> {
  for (const clients of CLIENTS) {
    const results = [];
    for (let run = 0; run < runs; run += 1)
      results.push(await runLoad(buildRequest(url, path, auth, "GET"), clients, seconds));
    const who = clients === 1 ? "1 client" : `${clients} clients`;
    report.row(`${path}, ${who}`, median(results.map(({ perSecond }) => perSecond)), "req/s");
  }
}

function buildRequest(url: string, path: string, auth: string, method: string): LoadRequest {
  const login = `authorization: Basic ${Buffer.from(auth).toString("base64")}`;
  const headers = [`:method: ${method}`, login, "content-type: application/json"];
  return { url: `${url}${path}`, http1: true, headers, body: "" };
}

async function createInstance(agent: AgentProcess, name: string): Promise<void> {
  const body = {
    __version__: 1,
    mode: "create",
    name,
    os: "nothing",
    disks: [],
    nics: [{}],
    beparams: { memory: 128 },
  };
  const status = await runJob(agent, "POST", "/2/instances", body);
  if (status !== "success") throw new Error(`${name}: ${status}`);
}

/** Runs a job and returns its final status, or null if the cluster does not accept jobs yet. */
async function runJob(
  agent: AgentProcess,
  method: string,
  path: string,
  body?: object,
): Promise<string | null> {
  const { status, text } = await agent.call(path, {
    method,
    auth: AUTH,
    ...(body === undefined ? {} : { body }),
  });
  if (status !== 200) return null;
  const url = `/muster/v1/jobs/${text.trim()}`;
  let found = (await agent.get(url)).json;
  while (found.ended_at_ms === null) found = (await agent.get(`${url}?index=${found.index}&wait=10s`)).json;
  return String(found.status);
}
