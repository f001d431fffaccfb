import type { ProcessTrees, TreeMember } from "#agent/host/supervision/process-tree.ts";
import type { InstanceUsage } from "#agent/ports/instances.ts";
import { TICKS_PER_S } from "#shared/lib/proc-stat.ts";
import { cgroupDiskIo, cgroupMemoryBytes, cgroupPids, cgroupCpuSeconds } from "./control-groups.ts";
import { processDiskIo, processMemory } from "./process-stats.ts";

export interface UsageTarget {
  readonly uuid: string;
  readonly pid: number;
  readonly groups: readonly string[];
}

/** Measures resource usage from cgroups, falling back to per-process statistics. */
export async function usageOf(
  trees: ProcessTrees,
  programs: readonly UsageTarget[],
): Promise<readonly InstanceUsage[]> {
  const cgroupStats = [];
  for (const one of programs)
    cgroupStats.push({
      ...one,
      memory: await cgroupMemoryBytes(one.groups),
      seconds: await cgroupCpuSeconds(one.groups),
    });
  const uncounted = cgroupStats.filter(({ memory, seconds }) => memory === null || seconds === null);
  const found = Map.groupBy(await trees.of(new Set(uncounted.map(({ pid }) => pid))), ({ leader }) => leader);
  const all = [];
  for (const { uuid, pid, groups, memory, seconds } of cgroupStats) {
    const tree = found.get(pid);
    const disks =
      (await cgroupDiskIo(groups)) ??
      (await processDiskIo(tree?.map((one) => one.pid) ?? (await cgroupPids(groups))));
    all.push({
      uuid,
      memory: memory ?? (await residentBytesOf(tree)),
      processor: seconds ?? cpuSecondsOf(tree),
      ...disks,
    });
  }
  return all;
}

async function residentBytesOf(tree: readonly TreeMember[] = []): Promise<number> {
  let bytes = 0;
  for (const { pid } of tree) bytes += (await processMemory(pid)).residentBytes;
  return bytes;
}

function cpuSecondsOf(tree: readonly TreeMember[] = []): number {
  return tree.reduce((ticks, one) => ticks + one.cpuTicks + one.childCpuTicks, 0) / TICKS_PER_S;
}
