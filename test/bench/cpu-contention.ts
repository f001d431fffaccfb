import { spawn } from "node:child_process";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";
import type { Report } from "#test/bench/report.ts";

/** Counts false failure detections among healthy agents while `stress` saturates one core. */
export async function benchCpuContention(
  report: Report,
  agents: readonly AgentProcess[],
  minutes: number,
): Promise<void> {
  report.chapter(`${agents.length} agents while stress saturates one core, ${minutes} minutes`);
  const counts = { suspect: 0, dead: 0 };
  const watches = agents.map((agent) =>
    agent.onLine((line) => {
      if (!line.includes("member liveness")) return;
      if (line.includes('"liveness":"dead"')) counts.dead += 1;
      if (line.includes('"liveness":"suspect"')) counts.suspect += 1;
    }),
  );
  const stress = spawn("stress", ["--cpu", "1", "--timeout", `${minutes * 60}s`], { stdio: "ignore" });
  const ended = once(stress, "exit");
  await sleep(minutes * 60_000);
  await ended;
  for (const watch of watches) watch[Symbol.dispose]();
  report.row("agents declared dead, summed over all agents", counts.dead, "times");
  report.row("agents suspected, summed over all agents", counts.suspect, "times");
}
