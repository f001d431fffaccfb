import { readdir, readFile } from "node:fs/promises";

/** Of memory, in /proc/PID/stat; the same on all machines that Node runs on but for some ARM kernels, where too little is told. */
const PAGE_BYTES = 4096;
const TICKS_PER_S = 100;

interface Resident {
  readonly pid: number;
  /** By its first process. */
  readonly session: number;
  readonly bytes: number;
  /** Of a processor, with those that it has waited for. */
  readonly seconds: number;
}

/** Processes that have more memory of their own than those of their session may. What is only reserved, as for the stacks of threads, is none. */
export async function greedyIn(
  bytesMax: ReadonlyMap<number, number>,
): Promise<readonly Pick<Resident, "pid" | "session">[]> {
  const greedy = [];
  for (const { pid, session } of await processesOf(bytesMax))
    if ((await ownOf(pid)) > (bytesMax.get(session) ?? Infinity)) greedy.push({ pid, session });
  return greedy;
}

/** With their descendants that have made sessions of their own. */
export async function processesOf(
  sessions: Pick<ReadonlySet<number>, "size" | "has">,
): Promise<readonly Resident[]> {
  if (sessions.size === 0) return [];
  const all = new Map<number, Resident & { readonly parent: number }>();
  for (const entry of await readdir("/proc")) {
    if (!/^\d+$/.test(entry)) continue;
    const stat = await readFile(`/proc/${entry}/stat`, "utf8").catch(() => "");
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    const [pid, parent, session] = [Number(entry), Number(fields[1]), Number(fields[3])];
    const seconds = fields.slice(11, 15).reduce((sum, ticks) => sum + Number(ticks), 0) / TICKS_PER_S;
    all.set(pid, { pid, parent, session, bytes: Number(fields[21]) * PAGE_BYTES, seconds });
  }
  return [...all.values()].flatMap((one) => {
    let above = all.get(one.pid);
    // Parents were read at other moments: they may seem to go round.
    for (let left = all.size; above !== undefined && left > 0; left -= 1) {
      if (sessions.has(above.session)) return { ...one, session: above.session };
      above = all.get(above.parent);
    }
    return [];
  });
}

/** proc(5), `/proc/PID/io`: with those that they have waited for. Bytes; null: they are another user's. */
export async function diskTrafficOf(
  pids: readonly number[],
): Promise<{ readonly read: number; readonly written: number } | null> {
  let text = "";
  for (const pid of pids) text += await readFile(`/proc/${pid}/io`, "utf8").catch(() => "");
  const sum = (form: RegExp): number => text.matchAll(form).reduce((all, [, n]) => all + Number(n), 0);
  return text === "" ? null : { read: sum(/^read_bytes: (\d+)$/gm), written: sum(/^write_bytes: (\d+)$/gm) };
}

/** proc(5), `/proc/PID/status`: without files and what others have, too, and with what is swapped out. Bytes. */
async function ownOf(pid: number): Promise<number> {
  const status = await readFile(`/proc/${pid}/status`, "utf8").catch(() => "");
  const sizes = [...status.matchAll(/^(?:RssAnon|VmSwap):\s+(\d+) kB$/gm)].map(([, kib]) => Number(kib));
  return sizes.reduce((sum, kib) => sum + kib, 0) * 1024;
}
