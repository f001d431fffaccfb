import { cpuQuota } from "#agent/host/inventory/cgroup-limits.ts";
import type { Machine } from "#agent/host/inventory/system-reader.ts";
import type { StaticFacts } from "#shared/model/host-facts.ts";

/** Parsed /proc/cpuinfo. Some architectures (arm64) report neither model nor topology. */
export interface CpuInfo {
  readonly logical: number;
  readonly physical: number | null;
  readonly sockets: number | null;
  readonly model: string | null;
}

export function parseCpuInfo(text: string): CpuInfo {
  let logical = 0;
  const sockets = new Set<string>();
  const cores = new Set<string>();
  let model: string | null = null;
  for (const block of text.split(/\n\s*\n/)) {
    const fields = new Map<string, string>();
    for (const line of block.split("\n")) {
      const colon = line.indexOf(":");
      if (colon > 0) fields.set(line.slice(0, colon).trim(), line.slice(colon + 1).trim());
    }
    if (!fields.has("processor")) continue;
    logical += 1;
    model ??= fields.get("model name") ?? null;
    const socket = fields.get("physical id");
    const core = fields.get("core id");
    if (socket === undefined || core === undefined) continue;
    sockets.add(socket);
    cores.add(`${socket}/${core}`);
  }
  const orNull = (count: number): number | null => (count === 0 ? null : count);
  return { logical, physical: orNull(cores.size), sockets: orNull(sockets.size), model };
}

/** Counts the CPUs in `Cpus_allowed_list` of /proc/self/status (such as `0-3,8`); null if absent. */
function parseAffinity(text: string): number | null {
  const list = /^Cpus_allowed_list:\s*([\d,-]+)$/m.exec(text)?.[1];
  if (list === undefined) return null;
  return list.split(",").reduce((sum, range) => {
    const [first = 0, last = first] = range.split("-").map(Number);
    return sum + last - first + 1;
  }, 0);
}

/** Reads the CPU facts. `cores` is limited by affinity and by the CPU quota, rounded up. */
export async function readCpu(machine: Machine): Promise<StaticFacts["cpu"]> {
  const info = parseCpuInfo((await machine.text("/proc/cpuinfo")) ?? "");
  const quota = await cpuQuota(machine);
  const nodes = (await machine.names("/sys/devices/system/node")).filter((name) => /^node\d+$/.test(name));
  // Node's own core count applies the quota but rounds it down (1.5 becomes 1), so prefer the affinity.
  const allowed = parseAffinity((await machine.text("/proc/self/status")) ?? "") ?? machine.cores();
  return {
    cores: Math.max(1, Math.min(allowed, Math.ceil(quota ?? allowed))),
    logical_cores: info.logical === 0 ? allowed : info.logical,
    physical_cores: info.physical,
    sockets: info.sockets,
    numa_nodes: nodes.length === 0 ? null : nodes.length,
    model: info.model,
    architecture: machine.architecture(),
  };
}
