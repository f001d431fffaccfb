import { readdirSync, readFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";

import { residentMegabytes } from "#test/bench/process-stats.ts";
import type { Report } from "#test/bench/report.ts";
import { AUTH, formCluster, type AgentProcess, type TestFleet } from "#test/support/fleet/agent-processes.ts";

const COUNT = 100;
/** Wait before measuring memory. An idle agent checks every 30 s whether it can release any. */
const SETTLE_MS = 65_000;

/** Measures the memory overhead of supervising process instances. */
export async function benchInstanceMemory(report: Report, fleet: TestFleet): Promise<void> {
  const agent = await fleet.add({
    MUSTER_IMAGES: JSON.stringify([{ name: "idle", command: ["sleep", "100000"] }]),
  });
  await agent.start();
  await formCluster([agent]);
  await agent.call("/2/modify", { method: "PUT", auth: AUTH, body: { ipolicy: { "vcpu-ratio": COUNT } } });
  report.chapter("An agent with idle process instances, a minute after the last one has started");
  for (const count of [0, COUNT]) {
    for (let n = 0; n < count; n += 1) await create(agent, `idle${n}`);
    await pause(SETTLE_MS);
    report.row(`${count} instances, the agent`, residentMegabytes(agent.pid), "MB");
    report.row(`${count} instances, their processes`, instancesPssMegabytes(agent), "MB");
  }
}

async function create(agent: AgentProcess, name: string): Promise<void> {
  const spec = { __version__: 1, mode: "create", name, os: "idle", disk_template: "diskless", disks: [] };
  const more = {
    nics: [],
    beparams: { memory: 16, spindle_use: 0 },
    ignore_ipolicy: true,
    pnode: agent.name,
  };
  const { json: id } = await agent.post("/2/instances", { ...spec, ...more });
  await agent.until(`${name} runs`, async () => {
    const { json, text } = await agent.get(`/2/jobs/${String(id)}`);
    if (json.status === "error") throw new Error(text);
    return json.status === "success";
  });
}

/** Sums the memory of the agent's instance processes, counting shared pages once (proc(5), `Pss`). */
function instancesPssMegabytes({ dir }: AgentProcess): number {
  let kib = 0;
  for (const pid of readdirSync("/proc").filter((name) => /^\d+$/.test(name))) {
    try {
      if (!readFileSync(`/proc/${pid}/environ`, "utf8").includes(`MUSTER_INSTANCE=${dir}/`)) continue;
      kib += Number(/^Pss: +(\d+)/m.exec(readFileSync(`/proc/${pid}/smaps_rollup`, "utf8"))?.[1] ?? 0);
    } catch {
      // The process has exited.
    }
  }
  return kib / 1024;
}
