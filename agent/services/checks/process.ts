import { readFile } from "node:fs/promises";
import { basename } from "node:path";

import { fail, pass, type Check } from "./check-interface.ts";
import { argumentsOf, readProcess, type ProcessState, type ProcessTable } from "./process-table.ts";

/** The kernel truncates process names to this length. */
const NAME_BYTES_MAX = 15;
/** Process states from proc(5): stopped, traced, zombie and dead. */
const NOT_RUNNING_STATES = new Set(["T", "t", "Z", "X"]);

/** Passes if a matching process is running. `name` is a program name or the absolute path of a pid file. */
export function processCheck(table: Pick<ProcessTable, "all" | "seesOtherUsers">, name: string): Check {
  /** The process that passed last. While it still does, no other process is read. */
  let lastPid: number | null = null;
  const find = async (): Promise<ProcessState[]> => {
    if (name.startsWith("/")) return findByPidFile(name);
    const last = lastPid === null ? null : await readProcess(lastPid);
    const same = last !== null && isRunning(last) ? await findByName([last], name) : [];
    return same.length > 0 ? same : findByName(await table.all(), name);
  };
  return async ({ begin }) => {
    begin();
    const found = await find();
    lastPid = found.find(isRunning)?.pid ?? null;
    if (lastPid !== null) return pass(`runs as process ${lastPid}`);
    if (found[0] !== undefined)
      return fail(`process ${found[0].pid} ${/t/i.test(found[0].state) ? "is stopped" : "has exited"}`);
    const hidden = (await table.seesOtherUsers())
      ? ""
      : ", or it belongs to another user, whose processes the agent cannot see";
    return fail(`the process is not running${hidden}`);
  };
}

function isRunning({ state }: ProcessState): boolean {
  return !NOT_RUNNING_STATES.has(state);
}

async function findByName(processes: readonly ProcessState[], name: string): Promise<ProcessState[]> {
  const truncated = Buffer.from(name).subarray(0, NAME_BYTES_MAX).toString();
  const found = processes.filter((process) => process.name === truncated);
  if (found.length > 0) return found;
  const started = await Promise.all(processes.map((process) => startedAs(process, name)));
  return processes.filter((_process, i) => started[i]);
}

/** Matches the program or script in argv, since some runtimes (Node 24 and later) rename their main thread. */
async function startedAs({ pid, name: thread }: ProcessState, name: string): Promise<boolean> {
  const [program = "", script = ""] = (await argumentsOf(pid)).map((argument) => basename(argument));
  const isRenamed = !program.startsWith(thread);
  return program === name || (isRenamed && script === name);
}

async function findByPidFile(path: string): Promise<ProcessState[]> {
  const pid = Number((await readFile(path, "utf8")).trim());
  if (!Number.isInteger(pid) || pid < 1) throw new Error(`${path} does not contain a process ID`);
  return [(await readProcess(pid)) ?? []].flat();
}
