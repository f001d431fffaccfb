/** `USER_HZ`, the unit of the times in /proc. It is part of the kernel's ABI, whatever the rate of its timer. */
export const TICKS_PER_S = 100;

/** The fields of `/proc/PID/stat` that muster uses; see proc_pid_stat(5). */
export interface ProcStat {
  readonly pid: number;
  /** The main thread's name, which defaults to the program's. The kernel truncates it to 15 bytes. */
  readonly name: string;
  /** The main thread's state, such as `R` for running, `S` for sleeping, `T` for stopped and `Z` for a zombie. */
  readonly state: string;
  readonly parent: number;
  readonly group: number;
  readonly session: number;
  /** CPU time of the process, and of the children that it has reaped. */
  readonly cpuTicks: number;
  readonly childCpuTicks: number;
  readonly threads: number;
  /** The start time, since boot. */
  readonly startTicks: number;
}

export function parseProcStat(text: string): ProcStat {
  // The name is in parentheses, and may hold any character.
  const nameEnd = text.lastIndexOf(")");
  const afterName = text.slice(nameEnd + 2).split(" ");
  /** Fields are numbered as in the manual page, where the name is the second. */
  const field = (number: number): number => Number(afterName[number - 3]);
  return {
    pid: Number.parseInt(text, 10),
    name: text.slice(text.indexOf("(") + 1, nameEnd),
    state: afterName[0] ?? "",
    parent: field(4),
    group: field(5),
    session: field(6),
    cpuTicks: field(14) + field(15),
    childCpuTicks: field(16) + field(17),
    threads: field(20),
    startTicks: field(22),
  };
}

/** A process keeps its sockets and locks until its last thread has exited, which need not be the main one. */
export function hasExited({ state, threads }: ProcStat): boolean {
  return (state === "Z" || state === "X") && threads <= 1;
}
