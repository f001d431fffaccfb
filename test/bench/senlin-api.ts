import { runLoad, type LoadRequest } from "#test/bench/load-generator.ts";
import { residentMegabytes } from "#test/bench/process-stats.ts";
import type { Report } from "#test/bench/report.ts";
import { median, percentile } from "#test/bench/statistics.ts";
import {
  AUTH,
  formCluster,
  leaderOf,
  type AgentProcess,
  type TestFleet,
} from "#test/support/fleet/agent-processes.ts";

const CLIENTS = [1, 4];
const CLUSTERS = [10, 1000];
const NODES = 5;
const NODES_MANY = 500;
/** Number of scaling groups whose creation is timed. */
const TIMED_CREATES = 20;
const API = "/clustering/v1";

/**
 * Repeats the measurements taken of a real Senlin 14 on three agents: lists, creates and scales scaling groups of
 * fake nodes.
 */
export async function benchSenlinApi(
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
  const spec = { type: "muster.instance", version: "1.0", properties: { system: "nothing", memory: 1 } };
  await leader.until("there can be profiles", async () => {
    const { status } = await post(leader, "/profiles", { profile: { name: "p", spec } });
    return status === 201;
  });

  // Raise the default limit of four vCPUs per host core.
  await leader.call("/2/modify", { method: "PUT", auth: AUTH, body: { ipolicy: { "vcpu-ratio": 1000 } } });

  report.chapter(`Senlin's API: three hosts, scaling groups of no-op instances`);
  const took: number[] = [];
  for (let n = 0; n < TIMED_CREATES; n += 1) {
    const startMs = performance.now();
    const { json } = await createCluster(leader, `made-${n}`, NODES);
    await untilActive(leader, String(json.cluster.id), NODES);
    took.push(performance.now() - startMs);
    await post(leader, `/clusters/made-${n}/actions`, {
      resize: { adjustment_type: "EXACT_CAPACITY", number: 0 },
    });
    await untilActive(leader, String(json.cluster.id), 0);
  }
  report.row(`a scaling group of ${NODES} instances until it is ACTIVE, p50`, median(took), "ms");
  report.row(`a scaling group of ${NODES} instances until it is ACTIVE, p99`, percentile(took, 0.99), "ms");

  for (let existing = TIMED_CREATES; existing > 10; existing -= 1)
    await deleteCluster(leader, `made-${existing - 1}`);
  let existing = 10;
  for (const count of CLUSTERS) {
    for (; existing < count; existing += 1) await createCluster(leader, `c-${existing}`, 0);
    for (const clients of CLIENTS) {
      const results = [];
      for (let run = 0; run < runs; run += 1)
        results.push(await runLoad(listRequest(leader), clients, seconds));
      const who = clients === 1 ? "1 client" : `${clients} clients`;
      report.row(
        `GET /v1/clusters, ${count} clusters, ${who}`,
        median(results.map(({ perSecond }) => perSecond)),
        "req/s",
      );
    }
  }

  const many = await createCluster(leader, "many", 0);
  const startMs = performance.now();
  await post(leader, "/clusters/many/actions", { scale_out: { count: NODES_MANY } });
  await untilActive(leader, String(many.json.cluster.id), NODES_MANY);
  report.row(
    `a scaling group resized to ${NODES_MANY} instances until it is ACTIVE`,
    performance.now() - startMs,
    "ms",
  );
  const memory = agents.map(({ pid }) => residentMegabytes(pid));
  report.row("memory of an agent afterwards (RSS)", median(memory), "MB");
}

function post(agent: AgentProcess, path: string, body: object) {
  return agent.call(API + path, { method: "POST", auth: AUTH, body });
}

async function createCluster(agent: AgentProcess, name: string, desired_capacity: number) {
  const response = await post(agent, "/clusters", { cluster: { name, profile_id: "p", desired_capacity } });
  if (response.status !== 202) throw new Error(`${name}: ${response.text}`);
  return response;
}

/** Waits until the scaling group is `ACTIVE` with the given number of nodes. */
async function untilActive(agent: AgentProcess, id: string, nodes: number): Promise<void> {
  let index = 0;
  for (;;) {
    const { json, headers } = await agent.get(`${API}/clusters/${id}?index=${index}&wait=10s`);
    if (json.cluster.status === "ACTIVE" && json.cluster.nodes.length === nodes) return;
    if (json.cluster.status === "ERROR") throw new Error(String(json.cluster.status_reason));
    index = Number(headers["x-muster-index"]);
  }
}

async function deleteCluster(agent: AgentProcess, name: string): Promise<void> {
  await agent.call(`${API}/clusters/${name}`, { method: "DELETE", auth: AUTH });
  await agent.until(
    `${name} is gone`,
    async () => (await agent.get(`${API}/clusters/${name}`)).status === 404,
  );
}

function listRequest({ plainUrl }: AgentProcess): LoadRequest {
  const login = `authorization: Basic ${Buffer.from(AUTH).toString("base64")}`;
  return { url: `${plainUrl}${API}/clusters`, http1: true, headers: [":method: GET", login], body: "" };
}
