import { readFile } from "node:fs/promises";
import { join } from "node:path";

import type { ProcStat } from "#shared/lib/proc-stat.ts";
import { ProcessWatch, readStats, THIS_HOST, type ProcessSource } from "./process-watch.ts";

/** A line of `/proc/PID/cgroup` (cgroups(7)) with a cgroup that holds one workload: its unit's, or one that the agent made. */
const WORKLOAD_CGROUP = /^\d+:(?:name=)?([^:]*):(.*\/(?:muster-[^/]+\.service|muster-instances\/[^/]+))$/;

export interface TreeMember extends ProcStat {
  /** The process whose tree this one is in. */
  readonly leader: number;
}

/**
 * Follows the processes of workloads. A tree is its leader's cgroup, if that is the workload's own. Otherwise it is the
 * processes in the leader's session, and their descendants in other sessions.
 */
export class ProcessTrees {
  readonly #source: ProcessSource;
  #followed: { readonly leaders: ReadonlySet<number>; readonly watch: ProcessWatch } | null = null;

  constructor(source = THIS_HOST) {
    this.#source = source;
  }

  async of(leaders: ReadonlySet<number>): Promise<readonly TreeMember[]> {
    const members: TreeMember[] = [];
    const withoutCgroup = new Set<number>();
    for (const leader of leaders) {
      const pids = await pidsInCgroupOf(leader, this.#source);
      if (pids === null) withoutCgroup.add(leader);
      else for (const stat of await readStats(pids, this.#source.proc)) members.push({ ...stat, leader });
    }
    return [...members, ...(await this.#ofSessions(withoutCgroup))];
  }

  async #ofSessions(leaders: ReadonlySet<number>): Promise<readonly TreeMember[]> {
    const known = this.#followed;
    // A new tree may have processes that were rejected before, so it needs a new watch.
    const watch =
      known?.leaders.isSupersetOf(leaders) === true ? known.watch : new ProcessWatch(this.#source);
    this.#followed = { leaders, watch };
    return leaders.size === 0 ? [] : watch.update((candidates) => membersOf(leaders, candidates));
  }
}

/** Returns null if the process has no cgroup of its own, or this process cannot see it. */
async function pidsInCgroupOf(leader: number, { proc, cgroups }: ProcessSource): Promise<number[] | null> {
  const linesOf = async (path: string): Promise<string[]> =>
    (await readFile(path, "utf8").catch(() => "")).split("\n");
  for (const line of await linesOf(`${proc}/${leader}/cgroup`)) {
    const [, hierarchy = "", path] = WORKLOAD_CGROUP.exec(line) ?? [];
    if (path === undefined) continue;
    const pids = (await linesOf(join(cgroups, hierarchy, path, "cgroup.procs"))).map(Number);
    // The agent's own unit may have such a name, and all its children share that cgroup.
    if (pids.includes(leader) && !pids.includes(process.pid))
      return pids.filter((pid) => pid > 0).toSorted((a, b) => a - b);
  }
  return null;
}

function membersOf(leaders: ReadonlySet<number>, processes: readonly ProcStat[]): TreeMember[] {
  const all = new Map(processes.map((one) => [one.pid, one]));
  return processes.flatMap((one) => {
    let ancestor = all.get(one.pid);
    // Parent PIDs were read at different times and may form a cycle, so the walk up the process tree is bounded.
    for (let left = all.size; ancestor !== undefined && left > 0; left -= 1) {
      const leader = [ancestor.session, ancestor.pid].find((pid) => leaders.has(pid));
      if (leader !== undefined) return { ...one, leader };
      ancestor = all.get(ancestor.parent);
    }
    return [];
  });
}
