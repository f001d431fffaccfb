import type { InstanceUsage } from "#agent/ports/instances.ts";
import { memoryIn, processorTimeIn } from "./control-groups.ts";
import { processesOf } from "./memory.ts";

/** A program by its first process, and the folders of its control groups. */
export interface Measured {
  readonly uuid: string;
  readonly pid: number;
  readonly groups: readonly string[];
}

/** What its groups do not tell, the processes of its session do. */
export async function usageOf(programs: readonly Measured[]): Promise<readonly InstanceUsage[]> {
  const told = [];
  for (const { uuid, pid, groups } of programs)
    told.push({ uuid, pid, memory: await memoryIn(groups), seconds: await processorTimeIn(groups) });
  const sessions = told.filter(({ memory, seconds }) => memory === null || seconds === null);
  const found = Map.groupBy(
    await processesOf(new Set(sessions.map(({ pid }) => pid))),
    ({ session }) => session,
  );
  return told.map(({ uuid, pid, memory, seconds }) => {
    const sum = (of: "bytes" | "seconds"): number =>
      (found.get(pid) ?? []).reduce((all, one) => all + one[of], 0);
    return { uuid, memory: memory ?? sum("bytes"), processor: seconds ?? sum("seconds") };
  });
}
