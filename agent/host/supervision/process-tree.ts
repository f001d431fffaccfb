import { readdir, readFile } from "node:fs/promises";

interface Relation {
  readonly pid: number;
  readonly parent: number;
  readonly session: number;
}

/** Returns the pids of a session leader, the other processes in its session, and all their descendants. */
export async function processTreeOf(pid: number): Promise<ReadonlySet<number>> {
  const relations = await Promise.all((await listPids()).map(relationOf));
  const tree = new Set([pid]);
  let before = 0;
  while (tree.size > before) {
    before = tree.size;
    for (const one of relations)
      if (one !== null && (one.session === pid || tree.has(one.parent))) tree.add(one.pid);
  }
  return tree;
}

export async function listPids(): Promise<readonly number[]> {
  return (await readdir("/proc")).map(Number).filter(Number.isInteger);
}

/** Reads the parent and session from `/proc/PID/stat`. See proc(5). */
async function relationOf(pid: number): Promise<Relation | null> {
  const stat = await readFile(`/proc/${pid}/stat`, "utf8").catch(() => null);
  if (stat === null) return null;
  const [, parent, , session] = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  return { pid, parent: Number(parent), session: Number(session) };
}
