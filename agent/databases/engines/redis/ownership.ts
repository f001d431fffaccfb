import { connect } from "node:net";
import { basename } from "node:path";

import { nameOfUser } from "#agent/files/owner.ts";
import { familyOf } from "#agent/supervision/family.ts";
import { isAlive, ownUserOf, type ProcessIdentity } from "#agent/supervision/identity.ts";
import {
  answering,
  hasSocket,
  holderOf,
  inTheWay,
  listenersOn,
  type Listener,
} from "#agent/supervision/listeners.ts";
import { readOwnPidFile } from "#agent/supervision/pid-file.ts";
import { uptimeMs } from "#agent/supervision/uptime.ts";
import { EngineUnreachable } from "#agent/databases/engines/engine.ts";
import { joinAddress } from "./address.ts";
import { parseInfo, type Info } from "./info.ts";

/** Verifies that the Redis listening on a port is the expected one. */
export interface Ownership {
  /**
   * Checks the socket's owner before connecting. Returns false if only `INFO` can decide. If another process holds the
   * port, rejects with an `EngineUnreachable` that names it.
   */
  look(): Promise<boolean>;
  /**
   * Rejects with `EngineUnreachable` if the `INFO` reply is not from the expected Redis.
   *
   * @param knownRunId The last verified `run_id`.
   */
  check(info: Info, knownRunId: string | null): Promise<void>;
}

/** Accepts any Redis on the port, because the operator runs it and has configured the agent to adopt it. */
export const ADOPTED: Ownership = { look: async () => true, check: async () => {} };

/** Tolerance when comparing Redis's uptime, reported in whole seconds, with the age of its command. */
const SLACK_S = 2;
/** A command that has run this long started successfully; a port conflict ends it immediately. */
const SETTLED_S = 3;
/** Clock ticks per second; see proc(5). */
const TICKS = 100;
/** Timeout for probing an unknown process on the database's port. */
const STRANGER_MS = 500;

interface Place {
  readonly workDir: string;
  /** The address that the agent connects to. */
  readonly host: string;
  readonly port: number;
  /** The address that clients and peers connect to. */
  readonly address: string;
  /** Whether the agent starts Redis directly, and not through a custom command. */
  readonly isDirect: boolean;
}

/**
 * Identifies the Redis that this agent started by finding its socket in the process tree. A custom command may run
 * Redis elsewhere, such as in a container; that Redis must be younger than the command.
 */
export class OwnRedis implements Ownership {
  readonly #place: Place;
  /** The last foreign listener on the port, cached to avoid probing it again. */
  #stranger: { readonly inode: string; readonly error: EngineUnreachable } | null = null;

  constructor(place: Place) {
    this.#place = place;
  }

  async look(): Promise<boolean> {
    const { workDir, host, port, address, isDirect } = this.#place;
    const listeners = await listenersOn(port);
    const answers = answering(listeners, host);
    const holds = answers ?? inTheWay(listeners, address);
    const started = await startedIn(workDir);
    const isOurs = holds !== null && started !== null && (await familyHas(started, holds));
    if (isDirect && isOurs === false && holds !== null) throw await this.#taken(holds);
    return isOurs === true && answers !== null;
  }

  async check(info: Info, knownRunId: string | null): Promise<void> {
    const { workDir, host, port, isDirect } = this.#place;
    const started = await startedIn(workDir);
    if (started !== null && (await familyOf(started.pid)).has(Number(info.get("process_id")))) return;
    if (!isDirect) {
      if (info.get("run_id") === knownRunId) return;
      const runsForS = started === null ? 0 : uptimeMs() / 1000 - Number(started.startTicks) / TICKS;
      const isYounger = Number(info.get("uptime_in_seconds")) <= runsForS + SLACK_S;
      if (isYounger && runsForS < SETTLED_S) throw new EngineUnreachable("its command has only just started");
      if (isYounger) return;
    }
    const answers = answering(await listenersOn(port), host);
    if (answers !== null) throw await this.#taken(answers);
    throw strange(
      `${joinAddress(host, String(port))} has a Redis that the command of this database has not started`,
    );
  }

  async #taken(listener: Listener): Promise<EngineUnreachable> {
    const { inode, address } = listener;
    if (this.#stranger?.inode === inode) return this.#stranger.error;
    const { host, port } = this.#place;
    const said = await introductionAt(host, port);
    const { program, pid } = (await holderOf(listener)) ?? said ?? {};
    const user = await nameOfUser(listener.uid);
    const holder = program === undefined ? `a program of ${user}` : `${program} (process ${pid} of ${user})`;
    const place = `${address}:${port} is taken by ${holder}`;
    // A TLS-only Redis can be recognized only by its program name.
    const isRedis = said !== null || /redis|valkey/i.test(program ?? "");
    const error = isRedis
      ? strange(place)
      : new EngineUnreachable(`${place}, which is no Redis: ${MOVE}`, { isLasting: true });
    this.#stranger = { inode, error };
    return error;
  }
}

const MOVE = "end it, or give this database another port";

function strange(what: string): EngineUnreachable {
  return new EngineUnreachable(`${what}: ${MOVE}; or have it adopted, with "managed": false in \`engines\``, {
    isLasting: true,
  });
}

async function startedIn(workDir: string): Promise<ProcessIdentity | null> {
  const identity = await readOwnPidFile(workDir);
  return identity !== null && isAlive(identity) ? identity : null;
}

/** Whether a process in the tree of `started` owns the socket; null if that cannot be determined. */
async function familyHas(started: ProcessIdentity, listener: Listener): Promise<boolean | null> {
  const user = ownUserOf(started);
  if (user !== null) return user === listener.uid;
  if (await hasSocket(started.pid, listener)) return true;
  const others = [...(await familyOf(started.pid))];
  const answers = await Promise.all(others.map((one) => hasSocket(one, listener)));
  if (answers.includes(true)) return true;
  // An exiting process cannot be inspected.
  return answers.includes(null) && isAlive(started) ? null : false;
}

interface Introduction {
  readonly program?: string;
  readonly pid?: string;
}

/** Sends `INFO` without logging in. Returns null if the server does not use the Redis protocol. */
function introductionAt(host: string, port: number): Promise<Introduction | null> {
  return new Promise((resolve) => {
    const connection = connect({ host, port, timeout: STRANGER_MS });
    let said = "";
    const end = (): void => {
      connection.destroy();
      const info = parseInfo(said);
      const [program, pid] = [info.get("executable"), info.get("process_id")];
      const isOpen = program !== undefined && pid !== undefined;
      resolve(/^[$-]/.test(said) ? { ...(isOpen && { program: basename(program), pid }) } : null);
    };
    connection.setEncoding("latin1").on("data", (text: string) => {
      said += text;
      if (!said.startsWith("$") || /^executable:.*\r\n/m.test(said)) end();
    });
    for (const event of ["error", "timeout", "close"]) connection.once(event, end);
    connection.write("INFO server\r\n");
  });
}
