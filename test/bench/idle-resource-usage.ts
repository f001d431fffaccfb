import { AUTH, leaderOf, type AgentProcess, type TestFleet } from "#test/support/fleet/agent-processes.ts";
import { EtcdCluster } from "#test/bench/etcd-cluster.ts";
import { formLargeCluster } from "#test/bench/fleet-setup.ts";
import { cpuSeconds, residentMegabytes, sentBetween, sentBytes } from "#test/bench/process-stats.ts";
import { RawConnection, requestText } from "#test/bench/raw-http-client.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";

/** Time for startup work to finish: inventory gossip, voter selection and V8's slow JIT compilation. */
const SETTLE_MS = 90_000;
const SAMPLE_S = 30;
/** Write rate while the leader's traffic is measured. */
const WRITES_PER_S = 50;

/**
 * Measures the resource usage of idle agents against etcd, a reference for a process that wakes about ten times a
 * second. Then measures leader and followers under a low, steady write rate.
 */
export async function benchIdleUsage(report: Report, fleet: TestFleet): Promise<void> {
  const agents = await formLargeCluster(fleet, 3);
  {
    await using etcd = await EtcdCluster.start();
    await pause(SETTLE_MS);
    report.chapter(`three agents and three members of etcd, idle for ${SAMPLE_S} s`);
    const members = etcd.pids.map((pid) => ({ pid }));
    const quiet = await sampleUsage([...agents, ...members], SAMPLE_S);
    for (const [who, from, all] of [
      ["muster", 0, agents],
      ["etcd", agents.length, members],
    ] as const) {
      const own = (values: readonly number[]): readonly number[] => values.slice(from, from + all.length);
      report.row(who, median(own(quiet.cpu)), "% of a core");
      report.row(who, median(all.map(({ pid }) => residentMegabytes(pid))), "MB of memory (RSS)");
      report.row(who, median(own(quiet.sent)), "bytes/s sent, median");
      report.row(who, Math.max(...own(quiet.sent)), "bytes/s sent, max");
    }
  }
  report.chapter(`the three agents with ${WRITES_PER_S} writes/s at the leader, for ${SAMPLE_S} s`);
  const leader = await leaderOf(agents);
  const at = agents.indexOf(leader);
  const stop = new AbortController();
  const writing = writeSteadily(leader, stop.signal);
  const busy = await sampleUsage(agents, SAMPLE_S);
  stop.abort();
  await writing;
  report.row("CPU of the leader", busy.cpu[at] ?? Number.NaN, "% of a core");
  report.row("sent by the leader", busy.sent[at] ?? Number.NaN, "bytes/s");
  report.row("sent by another agent", median(busy.sent.filter((_, n) => n !== at)), "bytes/s");
}

async function sampleUsage(
  agents: readonly { readonly pid: number }[],
  seconds: number,
): Promise<{ cpu: number[]; sent: number[] }> {
  const cpuBefore = agents.map(({ pid }) => cpuSeconds(pid));
  const sentBefore = sentBytes();
  await pause(seconds * 1000);
  const sentAfter = sentBytes();
  return {
    cpu: agents.map(({ pid }, n) => ((cpuSeconds(pid) - (cpuBefore[n] ?? 0)) / seconds) * 100),
    sent: agents.map(({ pid }) => sentBetween(pid, sentBefore, sentAfter) / seconds),
  };
}

async function writeSteadily(leader: AgentProcess, signal: AbortSignal): Promise<void> {
  const zone = (await leader.post("/api/v1/zone", { name: "trickle" })).json.data.id as number;
  const connection = await RawConnection.open(leader.plainUrl);
  for (let n = 0; !signal.aborted; n += 1) {
    const body = JSON.stringify({ name: `trickle ${n}` });
    await connection.exchange(requestText("PUT", `/api/v1/zone/${zone}`, AUTH, body));
    await pause(1000 / WRITES_PER_S);
  }
  connection.close();
}

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
