import { ProcessWatch, type ProcessSource, type ProcessStats } from "./process-watch.ts";

/** Follows process trees. A tree is the processes in a leader's session, and their descendants in other sessions. */
export class ProcessTrees {
  readonly #source: ProcessSource | undefined;
  #followed: { readonly leaders: ReadonlySet<number>; readonly watch: ProcessWatch } | null = null;

  constructor(source?: ProcessSource) {
    this.#source = source;
  }

  /** Returns the processes of these leaders' trees, each with its tree's leader as `session`. */
  async of(leaders: ReadonlySet<number>): Promise<readonly ProcessStats[]> {
    const known = this.#followed;
    // A new tree may have processes of any age, so a new watch looks at all of them.
    const watch =
      known?.leaders.isSupersetOf(leaders) === true ? known.watch : new ProcessWatch(this.#source);
    this.#followed = { leaders, watch };
    return leaders.size === 0 ? [] : watch.update((candidates) => membersOf(leaders, candidates));
  }
}

function membersOf(leaders: ReadonlySet<number>, processes: readonly ProcessStats[]): ProcessStats[] {
  const all = new Map(processes.map((one) => [one.pid, one]));
  return processes.flatMap((one) => {
    let ancestor = all.get(one.pid);
    // Parent PIDs were read at different times and may form a cycle, so the walk up the process tree is bounded.
    for (let left = all.size; ancestor !== undefined && left > 0; left -= 1) {
      const leader = [ancestor.session, ancestor.pid].find((pid) => leaders.has(pid));
      if (leader !== undefined) return { ...one, session: leader };
      ancestor = all.get(ancestor.parent);
    }
    return [];
  });
}
