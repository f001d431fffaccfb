import { join } from "node:path";

import { Bundle } from "#test/support/fleet/agent-bundle.ts";
import { TestFleet } from "#test/support/fleet/agent-processes.ts";
import { systemdUnitEnv } from "#test/bench/fleet-setup.ts";
import { childCpuSeconds, cpuSeconds, residentMegabytes } from "#test/bench/process-stats.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";

/** Time until the agent has released its startup memory (agent/main.ts) and usage is stable. */
const SETTLE_MS = 40_000;

/** An agent's first start generates a certificate and compiles the code. Later starts reuse both. */
const STARTS = ["the first start", "a later start"] as const;

/** Measures the time until a starting agent's API responds, and the memory it retains afterwards. */
export async function benchStartup(report: Report, runs: number): Promise<void> {
  report.chapter(`agent startup until the API responds, ${3 * runs} hosts; memory measured on ${runs}`);
  await using bundle = await Bundle.make();
  await using fleet = await TestFleet.create({ main: bundle.main });
  const samples = STARTS.map((what) => ({ what, ms: [] as number[], cpuMs: [] as number[] }));
  for (let run = 0; run < 3 * runs; run += 1) {
    const agent = await fleet.add(systemdUnitEnv(join(bundle.compiled, String(run))));
    for (const { ms, cpuMs } of samples) {
      const began = performance.now();
      await agent.start();
      ms.push(performance.now() - began);
      cpuMs.push(1000 * (cpuSeconds(agent.pid) + childCpuSeconds(agent.pid)));
      await agent.stop();
    }
  }
  for (const { what, ms, cpuMs } of samples) {
    report.row(what, median(ms), "ms");
    report.row(what, median(cpuMs), "CPU ms");
  }
  const staying = fleet.agents.slice(0, runs);
  for (const agent of staying) await agent.start();
  await new Promise((resolve) => setTimeout(resolve, SETTLE_MS));
  const rssMegabytes = median(staying.map(({ pid }) => residentMegabytes(pid)));
  report.row(`memory after ${SETTLE_MS / 1000} s (RSS)`, rssMegabytes, "MB");
}
