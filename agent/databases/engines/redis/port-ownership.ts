import { connect } from "node:net";
import { basename } from "node:path";

import { nameOfUser } from "#agent/lib/files/ownership-check.ts";
import { ProcessTrees } from "#agent/host/supervision/process-tree.ts";
import { TICKS_PER_S } from "#shared/lib/proc-stat.ts";
import { isAlive, ownUserOf, type ProcessIdentity } from "#agent/host/supervision/process-identity.ts";
import {
  listenerFor,
  hasSocket,
  holderOf,
  conflictingListener,
  listenersOn,
  type Listener,
} from "#agent/host/supervision/listening-sockets.ts";
import { readOwnPidFile } from "#agent/host/supervision/pid-file.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import { joinAddress } from "#agent/databases/engines/address.ts";
import { parseInfo, type Info } from "./parse-info.ts";

/** Verifies that the Redis listening on a port is the expected one. */
export interface Ownership {
  /**
   * Checks the socket's owner before connecting. Returns false if only `INFO` can decide. If another process holds the
   * port, rejects with an `EngineUnreachable` that names it.
   */
  checkSocket(): Promise<boolean>;
  /** Rejects with `EngineUnreachable` if `INFO` is from another Redis. `knownRunId` is the last verified one. */
  checkInfo(info: Info, knownRunId: string | null): Promise<void>;
}

/** Accepts any Redis on the port, because the operator runs it and has configured the agent to adopt it. */
export const UNMANAGED_OWNERSHIP: Ownership = { checkSocket: async () => true, checkInfo: async () => {} };

/** Tolerance when comparing Redis's uptime, reported in whole seconds, with the age of its command. */
const SLACK_S = 2;
/** A Redis start command that has run this long has succeeded; a port conflict ends it immediately. */
const SETTLED_S = 3;
const PROBE_TIMEOUT_MS = 500;

interface OwnershipOptions {
  readonly workDir: string;
  /** The address at which the agent connects to Redis. */
  readonly host: string;
  readonly port: number;
  /** The address at which clients and peers connect to Redis. */
  readonly address: string;
  /** Whether the agent starts Redis directly, and not through a custom command. */
  readonly isDirect: boolean;
}

/**
 * Identifies the Redis that this agent started by finding its socket in the process tree. A custom command may run
 * Redis elsewhere, such as in a container; that Redis must be younger than the command.
 */
export class ManagedOwnership implements Ownership {
  readonly #options: OwnershipOptions;
  readonly #trees = new ProcessTrees();
  /** The last foreign listener found on Redis's port, cached to avoid probing it again. */
  #lastConflict: { readonly inode: string; readonly error: EngineUnreachable } | null = null;

  constructor(options: OwnershipOptions) {
    this.#options = options;
  }

  async checkSocket(): Promise<boolean> {
    const { workDir, host, port, address, isDirect } = this.#options;
    const listeners = await listenersOn(port);
    const responder = listenerFor(listeners, host);
    const occupant = responder ?? conflictingListener(listeners, address);
    const started = await startedIn(workDir);
    const isOurs = occupant !== null && started !== null && (await this.#treeOwns(started, occupant));
    if (isDirect && isOurs === false && occupant !== null) throw await this.#portConflictError(occupant);
    return isOurs === true && responder !== null;
  }

  async checkInfo(info: Info, knownRunId: string | null): Promise<void> {
    const { workDir, host, port, isDirect } = this.#options;
    const started = await startedIn(workDir);
    if (started !== null && (await this.#treeOf(started)).includes(Number(info.get("process_id")))) return;
    if (!isDirect) {
      if (info.get("run_id") === knownRunId) return;
      const runsForS = started === null ? 0 : uptimeMs() / 1000 - Number(started.startTicks) / TICKS_PER_S;
      const isYounger = Number(info.get("uptime_in_seconds")) <= runsForS + SLACK_S;
      if (isYounger && runsForS < SETTLED_S)
        throw new EngineUnreachable("the database process is still starting");
      if (isYounger) return;
    }
    const responder = listenerFor(await listenersOn(port), host);
    if (responder !== null) throw await this.#portConflictError(responder);
    throw foreignRedisError(
      `${joinAddress(host, String(port))} is in use by a Redis that this database's command did not start`,
    );
  }

  async #treeOf({ pid: leader }: ProcessIdentity): Promise<readonly number[]> {
    return (await this.#trees.of(new Set([leader]))).map(({ pid }) => pid);
  }

  /** Whether the process tree that the agent started owns the socket; null if that cannot be determined. */
  async #treeOwns(started: ProcessIdentity, listener: Listener): Promise<boolean | null> {
    const user = ownUserOf(started);
    if (user !== null) return user === listener.uid;
    if (await hasSocket(started.pid, listener)) return true;
    const others = await this.#treeOf(started);
    const results = await Promise.all(others.map((one) => hasSocket(one, listener)));
    if (results.includes(true)) return true;
    // An exiting process cannot be inspected.
    return results.includes(null) && isAlive(started) ? null : false;
  }

  async #portConflictError(listener: Listener): Promise<EngineUnreachable> {
    const { inode, address } = listener;
    if (this.#lastConflict?.inode === inode) return this.#lastConflict.error;
    const { host, port } = this.#options;
    const reply = await probeServer(host, port);
    const { program, pid } = (await holderOf(listener)) ?? reply ?? {};
    const user = await nameOfUser(listener.uid);
    const holder =
      program === undefined ? `a process of user ${user}` : `${program} (process ${pid} of ${user})`;
    const conflict = `${address}:${port} is in use by ${holder}`;
    // A TLS-only Redis can be recognized only by its program name.
    const isRedis = reply !== null || /redis|valkey/i.test(program ?? "");
    const error = isRedis ? foreignRedisError(conflict) : conflictError(`${conflict}, which is not Redis`);
    this.#lastConflict = { inode, error };
    return error;
  }
}

function conflictError(what: string, alternative = ""): EngineUnreachable {
  const message = `${what}; stop that process, or use another port for this database${alternative}`;
  return new EngineUnreachable(message, { needsOperator: true });
}

function foreignRedisError(what: string): EngineUnreachable {
  return conflictError(what, '; to adopt the running Redis instead, set "managed": false in `engines`');
}

async function startedIn(workDir: string): Promise<ProcessIdentity | null> {
  const identity = await readOwnPidFile(workDir);
  return identity !== null && isAlive(identity) ? identity : null;
}

interface ServerIdentity {
  readonly program?: string;
  readonly pid?: string;
}

/** Sends `INFO` without logging in. Returns null if the server does not use the Redis protocol. */
function probeServer(host: string, port: number): Promise<ServerIdentity | null> {
  return new Promise((resolve) => {
    const connection = connect({ host, port, timeout: PROBE_TIMEOUT_MS });
    let reply = "";
    const end = (): void => {
      connection.destroy();
      const info = parseInfo(reply);
      const [program, pid] = [info.get("executable"), info.get("process_id")];
      const isOpen = program !== undefined && pid !== undefined;
      resolve(/^[$-]/.test(reply) ? { ...(isOpen && { program: basename(program), pid }) } : null);
    };
    connection.setEncoding("latin1").on("data", (text: string) => {
      reply += text;
      if (!reply.startsWith("$") || /^executable:.*\r\n/m.test(reply)) end();
    });
    for (const event of ["error", "timeout", "close"]) connection.once(event, end);
    connection.write("INFO server\r\n");
  });
}
