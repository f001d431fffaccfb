import { addAbortSignal } from "node:stream";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import {
  ADMIN_SOCKET,
  MASTER_SOCKET,
  UNUSED_PORT,
  type Bind,
} from "#shared/scaling-groups/haproxy/config.ts";
import {
  keyOfSlot,
  parseBinds,
  parseDescription,
  parseServerSlots,
  parseSessions,
  parseStatistics,
  parseWorkerPids,
  type Slot,
  type Statistics,
} from "#shared/scaling-groups/haproxy/replies.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

const COMMAND_TIMEOUT_MS = 2000;
/** HAProxy reads a command line into one buffer, which has 16 kB by default. */
const COMMANDS_PER_LINE = 100;
const REPLY_BYTES_MAX = 32 * 1024 * 1024;
/** The kinds of rows that `show stat` can select. */
const ROWS = { backends: 2, servers: 4, listeners: 8 };

/** An HAProxy process that handles requests. */
export class Worker {
  readonly pid: string;
  readonly #directory: string;

  constructor(directory: string, pid: string) {
    this.#directory = directory;
    this.pid = pid;
  }

  async description(): Promise<string | null> {
    return parseDescription(await this.send(["show info"]));
  }

  /** Returns the slots of all pools. Rejects if the worker has exited. */
  async slots(): Promise<readonly Slot[]> {
    const output = await this.send(["show servers state"]);
    if (!output.includes("be_name")) throw new Error("HAProxy did not list its backends");
    return parseServerSlots(output);
  }

  async binds(): Promise<ReadonlyMap<string, readonly Bind[]>> {
    return parseBinds(await this.send([`show stat -1 ${ROWS.listeners} -1`]));
  }

  async poolStatistics(): Promise<readonly Statistics[]> {
    return parseStatistics(await this.send([`show stat -1 ${ROWS.backends} -1`]));
  }

  /** Returns the keys of these slots that have requests or connections. An old worker has no such statistics. */
  async busyAmong(slots: readonly Slot[]): Promise<ReadonlySet<string>> {
    const pools = new Set(slots.flatMap(({ pool, port }) => (port === UNUSED_PORT ? [] : pool)));
    const rows = parseStatistics(
      await this.send([...pools].map((pool) => `show stat ${pool} ${ROWS.servers} -1`)),
    );
    const busy = rows.filter(({ scur }) => Number(scur) > 0);
    return new Set(busy.map(({ pxname = "", svname = "" }) => keyOfSlot({ pool: pxname, name: svname })));
  }

  async sessions(): Promise<ReturnType<typeof parseSessions>> {
    return parseSessions(await this.send(["show sess"]));
  }

  /** Closes the connections of those slots whose keys match. An old worker refuses to do that by slot. */
  async closeSessions(matches: (slot: string) => boolean): Promise<void> {
    const sessions = (await this.sessions()).filter(({ slot }) => matches(slot));
    await this.send(sessions.map(({ id }) => `shutdown session ${id}`));
  }

  async send(commands: readonly string[]): Promise<string> {
    let output = "";
    for (let from = 0; from < commands.length; from += COMMANDS_PER_LINE) {
      const line = commands
        .slice(from, from + COMMANDS_PER_LINE)
        .map((command) => `@!${this.pid} ${command}`);
      output += await sendLine(this.#directory, MASTER_SOCKET, line.join(";"));
    }
    return output;
  }
}

/** A worker, and those of its slots that get requests or still have some. */
export interface BusySlots {
  readonly worker: Worker;
  readonly slots: readonly Slot[];
}

/** Returns an HAProxy's workers, the current one first; none if it does not run. Rejects during a reload. */
export async function findWorkers(directory: string): Promise<readonly Worker[]> {
  const processes = await askMaster(directory, "show proc").catch(ifNotListening);
  if (processes !== null) {
    const pids = parseWorkerPids(processes);
    if (pids.length > 0) return pids.map((pid) => new Worker(directory, pid));
  }
  // The master's socket is closed during a reload, but the workers' socket is not.
  if ((await sendLine(directory, ADMIN_SOCKET, "show info").catch(ifNotListening)) === null) return [];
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
