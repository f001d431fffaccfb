import { setTimeout as sleep } from "node:timers/promises";

import { commandLineOf, residentMegabytes, threadCpuSeconds } from "#test/bench/process-stats.ts";
import type { Report } from "#test/bench/report.ts";
import {
  leaderOf,
  processesUnder,
  untilJobSucceeds,
  type AgentProcess,
  type TestFleet,
} from "#test/support/fleet/agent-processes.ts";

const COUNTS = [3, 30];
const SETTLE_S = 65;
const SAMPLE_S = 20;

const PROGRAMS = { Redis: "redis-server", "lease watchdog": "watchdog-child", proxy: "forwarder-child" };

/** Measures what idle Redis primaries cost their host, with one database each and no clients. */
export async function benchIdleDatabases(report: Report, fleet: TestFleet): Promise<void> {
  const agent = await leaderOf(await fleet.startCluster(1));
  let created = 0;
  for (const count of COUNTS) {
    for (; created < count; created += 1) {
      const request = { name: `idle-${created}`, replicas: 1, memory_mb: 32, durability: "fast" };
      await untilJobSucceeds(agent, await agent.post("/muster/v1/databases", request));
    }
    await sleep(SETTLE_S * 1000);
    report.chapter(`one host with ${count} idle Redis primaries, for ${SAMPLE_S} s`);
    const processes = await processesByProgram(agent);
    const cpuOf = (pids: readonly number[]): number => sum(pids.map(threadCpuSeconds));
    const before = processes.map(([, pids]) => cpuOf(pids));
    await sleep(SAMPLE_S * 1000);
    const percents = processes.map(([, pids], at) => ((cpuOf(pids) - (before[at] ?? 0)) / SAMPLE_S) * 100);
    for (const [at, [program, pids]] of processes.entries()) {
      report.row(program, percents[at] ?? NaN, "% of a core");
      report.row(program, sum(pids.map(residentMegabytes)), "MB of memory (RSS)");
    }
    report.row("all, per primary", sum(percents) / count, "% of a core");
  }
}

async function processesByProgram(agent: AgentProcess): Promise<(readonly [string, readonly number[]])[]> {
  const pids = await processesUnder(agent.dir);
  const others = Object.entries(PROGRAMS).map(
    ([name, program]) => [name, pids.filter((pid) => commandLineOf(pid).includes(program))] as const,
  );
  return [["agent", [agent.pid]], ...others];
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
