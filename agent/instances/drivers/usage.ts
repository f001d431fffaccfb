import type { InstanceUsage } from "#agent/ports/instances.ts";
import { diskTrafficIn, memoryIn, processesIn, processorTimeIn } from "./control-groups.ts";
import { diskTrafficOf, processesOf } from "./memory.ts";

/** A program to measure, identified by its main PID and cgroup directories. */
export interface Measured {
  readonly uuid: string;
  readonly pid: number;
  readonly groups: readonly string[];
}

/** Measures resource usage from cgroups, falling back to per-process statistics. */
export async function usageOf(programs: readonly Measured[]): Promise<readonly InstanceUsage[]> {
  const told = [];
  for (const one of programs)
    told.push({ ...one, memory: await memoryIn(one.groups), seconds: await processorTimeIn(one.groups) });
  const sessions = told.filter(({ memory, seconds }) => memory === null || seconds === null);
  const found = Map.groupBy(
    await processesOf(new Set(sessions.map(({ pid }) => pid))),
    ({ session }) => session,
  );
  const all = [];
  for (const { uuid, pid, groups, memory, seconds } of told) {
    const session = found.get(pid);
    const sum = (of: "bytes" | "seconds"): number => (session ?? []).reduce((some, one) => some + one[of], 0);
    const disks =
      (await diskTrafficIn(groups)) ??
      (await diskTrafficOf(session?.map((one) => one.pid) ?? (await processesIn(groups))));
    all.push({ uuid, memory: memory ?? sum("bytes"), processor: seconds ?? sum("seconds"), ...disks });
  }
  return all;
}
