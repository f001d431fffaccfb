import { parseArgs } from "node:util";

import { LargeClusterSimulation, type Cost } from "./large-cluster-simulation.ts";

// `npm run sim:crowd -- --hosts 1000` measures cluster formation, idling and recovery from a power outage for that many
// hosts, in virtual time and in one process.

const { values } = parseArgs({
  options: { hosts: { type: "string", default: "100" }, seed: { type: "string", default: "1" } },
});
const size = Number(values.hosts);
const IDLE_MS = 20_000;

async function reportPhase(what: string, part: () => Promise<Cost>): Promise<void> {
  const before = process.cpuUsage();
  const { seconds, connections, bytes } = await part();
  const { user, system: image } = process.cpuUsage(before);
  const each = (sum: number): string => (sum / size / 1024).toFixed(1);
  const most = [...bytes].toSorted(([, a], [, b]) => b - a).slice(0, 4);
  const all = [...bytes.values()].reduce((sum, one) => sum + one, 0);
  process.stdout.write(
    `${what}: ${seconds} s, ${connections} connections; each host ${Math.round((user + image) / 1000 / size)} ms of a core, ` +
      `${each(all)} KiB (${most.map(([name, sum]) => `${name} ${each(sum)}`).join(", ")})\n`,
  );
}

using sim = new LargeClusterSimulation(Number(values.seed));
await reportPhase(`${size} form a cluster`, () => sim.form(size));
await reportPhase("the news of that dies down", () => sim.idle(IDLE_MS));
await reportPhase("idle", () => sim.idle(IDLE_MS));
await reportPhase("a write reaches all", () => sim.write("before"));
await reportPhase("back after a power cut", () => sim.losePower());
await reportPhase("a write reaches all", () => sim.write("after"));
process.stdout.write(`joins that failed: ${sim.failures.length}\n`);
