import type { AgentProcess, TestFleet } from "#test/support/fleet/agent-processes.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";

/** Measures the time for three idle agents to reach bootstrap state `completed`, polling every 10 ms. */
export async function benchBootstrap(
  report: Report,
  runs: number,
  withFleet: (measure: (fleet: TestFleet) => Promise<void>) => Promise<void>,
): Promise<void> {
  report.chapter(`bootstrap, ${runs} runs`);
  const samples: number[] = [];
  for (let run = 0; run < runs; run += 1) {
    await withFleet(async (fleet) => {
      const agents = await Promise.all([fleet.add(), fleet.add(), fleet.add()]);
      await Promise.all(agents.map((agent) => agent.start()));
      const [first, ...others] = agents as [AgentProcess, ...AgentProcess[]];
      const start = performance.now();
      await first.create();
      await waitForCompleted(first);
      await Promise.all(others.map((agent) => agent.join([first])));
      await Promise.all(others.map((agent) => waitForCompleted(agent)));
      samples.push(performance.now() - start);
    });
  }
  report.row("three idle agents form a cluster", median(samples), "ms");
}

async function waitForCompleted(agent: AgentProcess): Promise<void> {
  for (;;) {
    const state = await agent.bootstrapState();
    if (state === "completed") return;
    if (state === "error") throw new Error((await agent.get("/v1/bootstrap")).text);
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
}
