import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { comparedBuilds, type ComparisonOptions } from "#test/bench/compared-builds.ts";
import { systemdUnitEnv } from "#test/bench/fleet-setup.ts";
import { childCpuSeconds, cpuSeconds, residentMegabytes } from "#test/bench/process-stats.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";

/** Time until the agent has released its startup memory (agent/main.ts) and usage is stable. */
const SETTLE_MS = 40_000;

/** An agent's first start generates a certificate and compiles the code. Later starts reuse both. */
const STARTS = ["the first start", "a later start"] as const;

/** Measures the time until a starting agent's API responds, and the memory it retains afterwards. */
export async function benchStartup(report: Report, { runs, commits }: ComparisonOptions): Promise<void> {
  report.chapter(
    `agent startup until the API responds, ${3 * runs} hosts, interleaved; memory measured on ${runs}`,
  );
  await using stack = new AsyncDisposableStack();
  const builds = [];
  for (const [name, { dir, main }] of await comparedBuilds(stack, commits))
    builds.push({ name, dir, fleet: stack.use(await TestFleet.create({ main })) });

  const samples = [];
  for (let run = 0; run < 3 * runs; run += 1) {
    for (const { name, dir, fleet } of builds) {
      const agent = await fleet.add(systemdUnitEnv(join(dir, "compiled", String(run))));
      for (const start of STARTS) samples.push({ what: `${name}, ${start}`, ...(await timeStart(agent)) });
    }
  }
  for (const [what, all] of Map.groupBy(samples, (sample) => sample.what)) {
    report.row(what, median(all.map(({ ms }) => ms)), "ms");
    report.row(what, median(all.map(({ cpuMs }) => cpuMs)), "CPU ms");
  }

  for (const { fleet } of builds) for (const agent of fleet.agents.slice(0, runs)) await agent.start();
  await sleep(SETTLE_MS);
  for (const { name, fleet } of builds) {
    const megabytes = fleet.agents.slice(0, runs).map(({ pid }) => residentMegabytes(pid));
    report.row(`${name}, memory after ${SETTLE_MS / 1000} s (RSS)`, median(megabytes), "MB");
  }
}

async function timeStart(agent: AgentProcess): Promise<{ ms: number; cpuMs: number }> {
  const began = performance.now();
  await agent.start();
  const ms = performance.now() - began;
  const cpuMs = 1000 * (cpuSeconds(agent.pid) + childCpuSeconds(agent.pid));
  await agent.stop();
  return { ms, cpuMs };
}
