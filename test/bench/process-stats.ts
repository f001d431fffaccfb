import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";

// Per-process CPU, memory and network statistics from the kernel.

/** Returns the user and system CPU time that the process has used, in steps of 10 ms. */
export function cpuSeconds(pid: number): number {
  const fields = statOf(pid);
  return (Number(fields[11]) + Number(fields[12])) / 100;
}

/** Returns the user and system CPU time of the process's exited children. */
export function childCpuSeconds(pid: number): number {
  const fields = statOf(pid);
  return (Number(fields[13]) + Number(fields[14])) / 100;
}

function statOf(pid: number): readonly string[] {
  return readFileSync(`/proc/${pid}/stat`, "utf8").split(") ")[1]?.split(" ") ?? [];
}

/** Returns the CPU time of the process's live threads, exact enough for an idle process. */
export function threadCpuSeconds(pid: number): number {
  const nanoseconds = readdirSync(`/proc/${pid}/task`).map((thread) =>
    Number.parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, "utf8"), 10),
  );
  return nanoseconds.reduce((sum, one) => sum + one, 0) / 1e9;
}

export function commandLineOf(pid: number): string {
  return readFileSync(`/proc/${pid}/cmdline`, "utf8");
}

export function residentMegabytes(pid: number): number {
  return megabytesOf(pid, /VmRSS:\s+(\d+)/);
}

export function peakMegabytes(pid: number): number {
  return megabytesOf(pid, /VmHWM:\s+(\d+)/);
}

/** Returns the resident memory without mapped files, such as Node.js itself, which processes share. */
export function privateMegabytes(pid: number): number {
  return megabytesOf(pid, /RssAnon:\s+(\d+)/);
}

/** Returns the resident memory, with shared pages divided among their users. */
export function proportionalMegabytes(pid: number): number {
  return megabytesOf(pid, /^Pss:\s+(\d+)/m, "smaps_rollup");
}

function megabytesOf(pid: number, field: RegExp, file = "status"): number {
  return Number(field.exec(readFileSync(`/proc/${pid}/${file}`, "utf8"))?.[1] ?? Number.NaN) / 1024;
}

/** Returns the payload bytes sent on each open TCP connection, keyed by process id and endpoints. */
export function sentBytes(): ReadonlyMap<string, number> {
  const lines = execFileSync("ss", ["-tinHpO"], { encoding: "utf8", maxBuffer: 256 * 1024 * 1024 }).split(
    "\n",
  );
  const sent = new Map<string, number>();
  for (const line of lines) {
    const pid = /pid=(\d+)/.exec(line)?.[1];
    const [, , , from, to] = line.split(/\s+/);
    if (pid !== undefined) sent.set(`${pid} ${from} ${to}`, Number(/bytes_sent:(\d+)/.exec(line)?.[1] ?? 0));
  }
  return sent;
}

/** Returns the bytes that a process sent between two samples, on connections still open at the second. */
export function sentBetween(
  pid: number,
  before: ReadonlyMap<string, number>,
  after: ReadonlyMap<string, number>,
): number {
  let bytes = 0;
  for (const [connection, sent] of after) {
    if (connection.startsWith(`${pid} `)) bytes += sent - (before.get(connection) ?? 0);
  }
  return bytes;
}
