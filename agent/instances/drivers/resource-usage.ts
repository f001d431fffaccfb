import type { ProcessTrees } from "#agent/host/supervision/process-tree.ts";
import type { InstanceUsage } from "#agent/ports/instances.ts";
import { cgroupDiskIo, cgroupMemoryBytes, cgroupPids, cgroupCpuSeconds } from "./control-groups.ts";
import { processDiskIo } from "./process-stats.ts";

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
  const sessions = cgroupStats.filter(({ memory, seconds }) => memory === null || seconds === null);
  const found = Map.groupBy(
    await trees.of(new Set(sessions.map(({ pid }) => pid))),
    ({ session }) => session,
  );
  const all = [];
  for (const { uuid, pid, groups, memory, seconds } of cgroupStats) {
    const session = found.get(pid);
    const sum = (of: "bytes" | "seconds"): number => (session ?? []).reduce((some, one) => some + one[of], 0);
    const disks =
      (await cgroupDiskIo(groups)) ??
      (await processDiskIo(session?.map((one) => one.pid) ?? (await cgroupPids(groups))));
    all.push({ uuid, memory: memory ?? sum("bytes"), processor: seconds ?? sum("seconds"), ...disks });
  }
  return all;
}
