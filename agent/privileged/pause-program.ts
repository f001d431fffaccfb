import { spawn } from "node:child_process";
import { once } from "node:events";
import { basename, dirname } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { endedByAnother, type PauseOrder } from "./pause.ts";
import { allProcesses, hasRunningThread, withDescendants } from "./process-status.ts";

const POLL_MS = 5;
const ERRORS_CHARS_MAX = 4096;
const TAR = ["tar", "--create", "--file=-", "--format=gnu", "--numeric-owner", "--sparse", "--warning=none"];

type Order = Extract<PauseOrder, { home: string }>;

/** Pauses a program by stopping its processes. Unlike the cgroup freezer, that also works without a unit or root. */
export class StoppedProgram {
  readonly #order: Order;
  readonly #stopped = new Set<number>();
  #archiverClosed: Promise<unknown> = Promise.resolve();

  constructor(order: Order) {
    this.#order = order;
  }

  /** A process may fork until it has stopped, so this ends only after a search that began with all of them stopped. */
  async begin(signal: AbortSignal): Promise<void> {
    for (let stillSearches = 0; stillSearches < 2;) {
      signal.throwIfAborted();
      const running = this.#runningProcesses();
      stillSearches = running.length === 0 ? stillSearches + 1 : 0;
      for (const pid of running) this.#stop(pid);
      if (running.length > 0) await sleep(POLL_MS);
    }
  }

  /** Writes the program's directory to the standard output. */
  async finish(signal: AbortSignal): Promise<void> {
    const { pid, user, home } = this.#order;
    // The program's files are untrusted, so tar has only the program's own permissions and view.
    const asProgram =
      user === null
        ? []
        : ["nsenter", `--target=${pid}`, "--mount", `--setuid=${user}`, `--setgid=${user}`, "--"];
    const [program, ...args] = [...asProgram, ...TAR, "-C", dirname(home), `./${basename(home)}`];
    const tar = spawn(program, args, { stdio: ["ignore", "inherit", "pipe"], signal, killSignal: "SIGKILL" });
    this.#archiverClosed = new Promise((resolve) => tar.once("close", resolve));
    let errors = "";
    tar.stderr.setEncoding("utf8").on("data", (text: string) => {
      errors = (errors + text).slice(0, ERRORS_CHARS_MAX);
    });
    const [code] = await once(tar, "close");
    if (this.#runningProcesses().length > 0) throw endedByAnother();
    if (code !== 0)
      throw new Error(`its directory cannot be read: ${errors.split("\n", 1)[0] || "tar was killed"}`);
  }

  async resume(): Promise<void> {
    continueAll(this.#stopped);
    // The report must follow the last byte of a tar that is being killed.
    await this.#archiverClosed;
  }

  #runningProcesses(): number[] {
    return processesOf(this.#order).filter(hasRunningThread);
  }

  #stop(pid: number): void {
    try {
      process.kill(pid, "SIGSTOP");
      this.#stopped.add(pid);
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      if (code !== "ESRCH") throw new Error(`process ${pid} cannot be stopped: ${code}`, { cause: error });
    }
  }
}

/** Continues all of a program's processes, including those that another process has stopped. */
export function continueProgram(program: Pick<Order, "pid" | "user">): void {
  continueAll(processesOf(program));
}

/** A program's processes are those of its unit's user or else of its session, and their descendants. */
function processesOf({ pid, user }: Pick<Order, "pid" | "user">): number[] {
  const all = allProcesses();
  const own = all.filter((one) => (user === null ? one.session === pid : one.user === user));
  return withDescendants(
    own.map((one) => one.pid),
    all,
  );
}

function continueAll(pids: Iterable<number>): void {
  for (const pid of pids) {
    try {
      process.kill(pid, "SIGCONT");
    } catch {
      // The process was killed meanwhile.
    }
  }
}
