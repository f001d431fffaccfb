import { readdir, readFile } from "node:fs/promises";

/** Page size assumed for /proc/PID/stat. Some ARM kernels use larger pages, so memory is under-reported there. */
const PAGE_BYTES = 4096;
const TICKS_PER_S = 100;

interface ProcessStats {
  readonly pid: number;
  /** PID of the session leader. */
  readonly session: number;
  readonly bytes: number;
  /** CPU time, including that of reaped children. */
  readonly seconds: number;
}

/**
 * Returns the processes whose private memory exceeds their session's limit. Memory that is only reserved, such as
 * thread stacks, does not count.
 */
export async function findOverMemoryLimit(
  bytesMax: ReadonlyMap<number, number>,
): Promise<readonly Pick<ProcessStats, "pid" | "session">[]> {
  const overLimit = [];
  for (const { pid, session } of await sessionProcesses(bytesMax))
    if ((await privateMemoryBytes(pid)) > (bytesMax.get(session) ?? Infinity))
      overLimit.push({ pid, session });
  return overLimit;
}

/** Returns the processes of these sessions, including descendants that started their own sessions. */
export async function sessionProcesses(
  sessions: Pick<ReadonlySet<number>, "size" | "has">,
): Promise<readonly ProcessStats[]> {
  if (sessions.size === 0) return [];
  const all = new Map<number, ProcessStats & { readonly parent: number }>();
  for (const entry of await readdir("/proc")) {
    if (!/^\d+$/.test(entry)) continue;
    const stat = await readFile(`/proc/${entry}/stat`, "utf8").catch(() => "");
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    const [pid, parent, session] = [Number(entry), Number(fields[1]), Number(fields[3])];
    const seconds = fields.slice(11, 15).reduce((sum, ticks) => sum + Number(ticks), 0) / TICKS_PER_S;
    all.set(pid, { pid, parent, session, bytes: Number(fields[21]) * PAGE_BYTES, seconds });
  }
  return [...all.values()].flatMap((one) => {
    let ancestor = all.get(one.pid);
    // Parent PIDs were read at different times and may form a cycle, so the walk up the process tree is bounded.
    for (let left = all.size; ancestor !== undefined && left > 0; left -= 1) {
      if (sessions.has(ancestor.session)) return { ...one, session: ancestor.session };
      ancestor = all.get(ancestor.parent);
    }
    return [];
  });
}

/**
 * Returns the bytes read and written, including by reaped children (proc(5), `/proc/PID/io`). Null if the processes
 * belong to another user.
 */
export async function processDiskIo(
  pids: readonly number[],
): Promise<{ readonly read: number; readonly written: number } | null> {
  let text = "";
  for (const pid of pids) text += await readFile(`/proc/${pid}/io`, "utf8").catch(() => "");
  const sum = (pattern: RegExp): number => text.matchAll(pattern).reduce((all, [, n]) => all + Number(n), 0);
  return text === "" ? null : { read: sum(/^read_bytes: (\d+)$/gm), written: sum(/^write_bytes: (\d+)$/gm) };
}

/** Returns anonymous plus swapped memory, excluding file-backed and shared pages (proc(5), `/proc/PID/status`). */
async function privateMemoryBytes(pid: number): Promise<number> {
  const status = await readFile(`/proc/${pid}/status`, "utf8").catch(() => "");
  const sizes = [...status.matchAll(/^(?:RssAnon|VmSwap):\s+(\d+) kB$/gm)].map(([, kib]) => Number(kib));
  return sizes.reduce((sum, kib) => sum + kib, 0) * 1024;
}
