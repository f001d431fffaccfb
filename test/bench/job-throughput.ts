import { runLoad, type LoadRequest } from "#test/bench/load-generator.ts";
import type { Report } from "#test/bench/report.ts";
import { median, percentile } from "#test/bench/statistics.ts";
import {
  AUTH,
  leaderOf,
  untilVoters,
  type AgentProcess,
  type TestFleet,
} from "#test/support/fleet/agent-processes.ts";

const CLIENTS = [1, 16];
/** Unmeasured rounds that warm up the JIT compiler and fill the job archive. */
const WARM_UP_ROUNDS = 3;

/**
 * Measures jobs that change only the registry, with three voters. Such a job has finished when its id is returned, so
 * the response time is the job's duration.
 */
export async function benchJobs(
  report: Report,
  fleet: TestFleet,
  runs: number,
  seconds: number,
): Promise<void> {
  report.chapter(
    `jobs: three voters, a tag set through Ganeti's API until its job has succeeded, ${runs} runs of ${seconds} s`,
  );
  const agents = await fleet.startCluster(3);
  await untilVoters(agents, 3);
  const leader = await leaderOf(agents);
  await leader.until("there can be jobs", async () => (await runProbeJob(leader)) !== null);
  for (const clients of CLIENTS) {
    const results = [];
    for (let round = 0; round < WARM_UP_ROUNDS + runs; round += 1) {
      const done = await runLoad(tagRequest(leader), clients, seconds);
      if (round >= WARM_UP_ROUNDS) results.push(done);
    }
    const who = clients === 1 ? "1 client" : `${clients} clients`;
    report.row(`${who}, p50`, median(results.map(({ latencies }) => median(latencies))), "ms");
    report.row(`${who}, p99`, median(results.map(({ latencies }) => percentile(latencies, 0.99))), "ms");
    report.row(who, median(results.map(({ perSecond }) => perSecond)), "jobs/s");
  }
  const last = await runProbeJob(leader);
  if (last !== "success") throw new Error(`the last job ended with ${last}`);
}

function tagRequest(agent: AgentProcess): LoadRequest {
  return {
    url: `${agent.plainUrl}/2/tags?tag=bench`,
    http1: true,
    headers: [
      ":method: PUT",
      `authorization: Basic ${Buffer.from(AUTH).toString("base64")}`,
      "content-type: application/json",
    ],
    body: "null",
  };
}

/** Submits a tag job and returns its status, or null if the cluster does not accept jobs yet. */
async function runProbeJob(agent: AgentProcess): Promise<string | null> {
  const { status, text } = await agent.call("/2/tags?tag=last", { method: "PUT", auth: AUTH });
  if (status !== 200) return null;
  return String((await agent.get(`/muster/v1/jobs/${text.trim()}`)).json?.status);
}
