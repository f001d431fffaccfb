import { addAbortSignal } from "node:stream";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import {
  ADMIN_SOCKET,
  MASTER_SOCKET,
  parseBusySlots,
  parseDescription,
  parseServerSlots,
  parseWorkerPids,
  slotStatCommands,
  type Slot,
} from "#shared/elastic/haproxy-config.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

const COMMAND_TIMEOUT_MS = 2000;
/** HAProxy reads at most 16 kB per command line. */
const COMMANDS_PER_LINE = 100;
const REPLY_BYTES_MAX = 8 * 1024 * 1024;

/** An HAProxy process that handles requests. */
export class Worker {
  /** Null for a standalone HAProxy, which 0.4 started and which has no master. */
  readonly pid: string | null;
  readonly #directory: string;

  constructor(directory: string, pid: string | null) {
    this.#directory = directory;
    this.pid = pid;
  }

  async description(): Promise<string | null> {
    return parseDescription(await this.send(["show info"]));
  }

  /** Rejects if the worker has exited. */
  async slots(): Promise<readonly Slot[]> {
    const slots = parseServerSlots(await this.send(["show servers state"]));
    if (slots.length === 0) throw new Error("HAProxy did not list its backends");
    return slots;
  }

  async busyAmong(slots: readonly Slot[]): Promise<ReadonlySet<string>> {
    return parseBusySlots(await this.send(slotStatCommands(slots)));
  }

  busyAmongClosed(slots: readonly Slot[]): Promise<ReadonlySet<string>> {
    return this.busyAmong(slots.filter(({ isOpen }) => !isOpen));
  }

  async send(commands: readonly string[]): Promise<string> {
    const [socket, prefix] = this.pid === null ? [ADMIN_SOCKET, ""] : [MASTER_SOCKET, `@!${this.pid} `];
    let output = "";
    for (let from = 0; from < commands.length; from += COMMANDS_PER_LINE) {
      const line = commands.slice(from, from + COMMANDS_PER_LINE).map((command) => prefix + command);
      output += await sendLine(this.#directory, socket, line.join(";"));
    }
    return output;
  }
}

/** Returns an HAProxy's workers, the current one first; none if it does not run. Rejects during a reload. */
export async function findWorkers(directory: string): Promise<readonly Worker[]> {
  const processes = await askMaster(directory, "show proc").catch(ifNotListening);
  if (processes !== null) {
    const pids = parseWorkerPids(processes);
    if (pids.length > 0) return pids.map((pid) => new Worker(directory, pid));
  }
  // The master's socket is closed during a reload, but the workers' socket is not.
  const info = await sendLine(directory, ADMIN_SOCKET, "show info").catch(ifNotListening);
  if (info === null) return [];
  if (info.startsWith("Name:") && parseDescription(info) === null) return [new Worker(directory, null)];
  throw new Error("HAProxy is reloading or not responding");
}

export function askMaster(directory: string, command: "show proc" | "reload"): Promise<string> {
  return sendLine(directory, MASTER_SOCKET, command);
}

function ifNotListening(error: unknown): null {
  if (errorCode(error) === "ENOENT" || errorCode(error) === "ECONNREFUSED") return null;
  throw error;
}

async function sendLine(directory: string, name: string, line: string): Promise<string> {
  const socket = new WorkloadPath(directory).below(name).connectSync();
  addAbortSignal(AbortSignal.timeout(COMMAND_TIMEOUT_MS), socket);
  // The master keeps a connection open until the client has closed its side.
  if (name === MASTER_SOCKET) socket.end(`${line}\n`);
  else socket.write(`${line}\n`);
  let reply = "";
  for await (const chunk of socket.setEncoding("latin1")) {
    reply += String(chunk);
    if (reply.length > REPLY_BYTES_MAX) throw new Error(`HAProxy's reply exceeds ${REPLY_BYTES_MAX} bytes`);
  }
  return reply;
}
