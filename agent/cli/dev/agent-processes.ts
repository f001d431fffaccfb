import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { open, readFile, rm, rmdir, writeFile } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";

import { killHostProcesses } from "#agent/host/supervision/kill-host-processes.ts";

import { DevClusterError, RUN_FILE, socketFlags, type DevAgent } from "./agent-setup.ts";

const MAIN = fileURLToPath(new URL("../../main.ts", import.meta.url));

/** Grace period before SIGKILL. An agent normally shuts down within 5 s. */
const STOP_MS_MAX = 7000;

/** How an agent exited, such as `signal SIGKILL` or `exit code 1`, followed by its final error message if any. */
export type ExitDescription = string;

/** The running agents of one development cluster. */
export class DevAgentProcesses {
  readonly #running = new Map<string, { readonly process: ChildProcess; readonly ended: Promise<null> }>();

  /**
   * Starts an agent that logs to its own directory. The agent gets its own process group, so Ctrl-C reaches only the
   * parent. It stops when the IPC channel closes, however the parent exits. Its workloads end with it, so that killing an
   * agent is like losing a host.
   */
  async start(agent: DevAgent, onEnd: (ending: ExitDescription) => void): Promise<void> {
    const log = await open(agent.logFile, "a", 0o600);
    const flags = ["--config", agent.configFile, ...socketFlags(agent), "--log-format", "json"];
    const child = spawn(process.execPath, [MAIN, ...flags], {
      stdio: ["ignore", log.fd, log.fd, "ipc"],
      detached: true,
      // The example needs `node`, which a machine with only the package lacks.
      env: {
        ...process.env,
        NOTIFY_SOCKET: undefined,
        // HAProxy is in /usr/sbin, which an ordinary user's PATH may lack.
        PATH: `${process.env["PATH"] ?? "/usr/bin:/bin"}:${dirname(process.execPath)}:/usr/sbin`,
      },
    });
    const ended = once(child, "exit").then(async ([code, signal]) => {
      await killHostProcesses(agent.dataDir);
      this.#running.delete(agent.name);
      const how = signal === null ? `exit code ${String(code)}` : `signal ${String(signal)}`;
      onEnd(how + (await lastErrorMessage(agent.logFile)));
      return null;
    });
    this.#running.set(agent.name, { process: child, ended });
    await once(child, "spawn");
    await log.close();
  }

  pid(name: string): number | null {
    return this.#running.get(name)?.process.pid ?? null;
  }

  get count(): number {
    return this.#running.size;
  }

  async stop(): Promise<void> {
    const all = [...this.#running.values()];
    for (const { process: child } of all) child.kill("SIGTERM");
    const killTimer = setTimeout(() => this.kill(), STOP_MS_MAX);
    await Promise.all(all.map(({ ended }) => ended));
    clearTimeout(killTimer);
  }

  kill(): void {
    for (const { process: child } of this.#running.values()) child.kill("SIGKILL");
  }
}

/** Returns the log's last line if it is a plain error message rather than a JSON event. */
async function lastErrorMessage(logFile: string): Promise<string> {
  const last = (await readFile(logFile, "utf8").catch(() => "")).trimEnd().split("\n").at(-1) ?? "";
  return last.startsWith("muster: ") ? `, ${last.slice("muster: ".length, 500)}` : "";
}

interface RunRecord {
  readonly parent: number;
  readonly agents: readonly number[];
  /** In the order of `agents`. */
  readonly sockets: readonly string[];
}

/** Stores a development cluster's process ids, so that the CLI finds it and the next run can clean up. */
export class DevPidFile {
  readonly #file: string;
  readonly #dir: string;

  constructor(dir: string) {
    this.#dir = resolve(dir);
    this.#file = join(this.#dir, RUN_FILE);
  }

  /**
   * Ensures that no other cluster uses the directory, and stops agents orphaned by a killed `npm start`. A process is
   * signalled only if its command line contains this directory.
   */
  async takeOver(report: (line: string) => void): Promise<void> {
    const former = await this.#load();
    if (former === null) return;
    if (former.parent !== process.pid && (await commandOf(former.parent)).includes("muster.js")) {
      throw new DevClusterError(
        `process ${former.parent} already runs a cluster in ${this.#dir}; stop it first`,
      );
    }
    for (const pid of former.agents) {
      if (!(await commandOf(pid)).includes(this.#dir)) continue;
      report(`stopping agent ${pid}, left over from an earlier run`);
      process.kill(pid, "SIGTERM");
      const deadline = Date.now() + STOP_MS_MAX;
      while ((await commandOf(pid)) !== "" && Date.now() < deadline)
        await new Promise((go) => setTimeout(go, 50));
      if ((await commandOf(pid)) !== "") process.kill(pid, "SIGKILL");
    }
    // Only a temporary socket directory is empty by now.
    for (const socket of former.sockets) await rmdir(dirname(socket)).catch(() => undefined);
    await this.clear();
  }

  async firstLiveSocket(): Promise<string | null> {
    const { agents = [], sockets = [] } = (await this.#load()) ?? {};
    const index = (await Promise.all(agents.map(commandOf))).findIndex((line) => line.includes(this.#dir));
    return sockets[index] ?? null;
  }

  async save(agents: readonly number[], sockets: readonly string[]): Promise<void> {
    await writeFile(this.#file, `${JSON.stringify({ parent: process.pid, agents, sockets })}\n`);
  }

  clear(): Promise<void> {
    return rm(this.#file, { force: true });
  }

  async #load(): Promise<RunRecord | null> {
    try {
      const read = JSON.parse(await readFile(this.#file, "utf8")) as Record<keyof RunRecord, unknown>;
      const agents = Array.isArray(read.agents) ? read.agents.filter((pid) => Number.isInteger(pid)) : [];
      const sockets = Array.isArray(read.sockets) ? read.sockets.map(String) : [];
      return { parent: Number(read.parent), agents: agents as number[], sockets };
    } catch {
      return null; // The PID file is missing or corrupt: nothing to clean up.
    }
  }
}

/** Returns a process's command line, or an empty string if it has exited or is a zombie. */
async function commandOf(pid: number): Promise<string> {
  const text = await readFile(`/proc/${pid}/cmdline`, "utf8").catch(() => "");
  return text.replaceAll("\0", " ").trim();
}
