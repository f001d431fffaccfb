import { ErrorReply, RedisClient } from "redis";

import type { Clock } from "#agent/ports/clock.ts";
import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import { excludingCpuWait, raceTimeout } from "#agent/lib/timeouts.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { withOwnAccess, type Access } from "./connection-credentials.ts";
import { joinAddress } from "#agent/databases/engines/address.ts";
import { parseInfo, type Info } from "./parse-info.ts";
import type { RedisStateFile } from "./local-state.ts";
import type { Ownership } from "./port-ownership.ts";
import { CommandUnavailable, explainRefusal } from "./unavailable-command.ts";
import { WATCHDOG_RETRY_MS } from "#agent/databases/engines/watchdog/messages.ts";

/** Sends one command. Rejects with an ErrorReply when Redis refuses it. */
export type Send = (command: readonly string[]) => Promise<unknown>;

interface ConnectionOptions {
  readonly host: string;
  readonly port: number;
  /** Loads the Redis credentials. Called for each new connection. */
  readonly access: () => Promise<Access>;
  readonly createClient: typeof socketClient;
  readonly ownership: Ownership;
  readonly localState: RedisStateFile;
  /** Has the lease watchdog raise `maxclients` briefly. Returns false if no watchdog is running. */
  readonly requestExtraConnections: () => boolean;
}

/** The part of the Redis library's client that the driver uses. */
export interface Client {
  readonly isOpen: boolean;
  readonly isReady: boolean;
  connect(): Promise<unknown>;
  sendCommand(command: string[]): Promise<unknown>;
  destroy(): void;
}

/** Creates a client that is not connected yet. */
export function socketClient(
  { host, port }: Pick<ConnectionOptions, "host" | "port">,
  { tls }: Access,
): Client {
  const endpoint = { host, port, reconnectStrategy: false } as const;
  // Redis is on this host, so skip hostname verification, as Redis's own tools do.
  const verification = { checkServerIdentity: () => undefined, rejectUnauthorized: tls?.ca !== undefined };
  const secure = { ...endpoint, ...tls, tls: true, ...verification } as const;
  const protocol = { RESP: 2 } as const;
  // Unlike `createClient`, the factory does not build a new class for each address.
  return RedisClient.factory(protocol)({
    ...protocol,
    socket: tls === null ? endpoint : secure,
    disableClientInfo: true,
    maintNotifications: "disabled",
  }).on("error", () => {}); // Pending Redis commands reject with the connection error.
}

interface OpenConnection {
  readonly client: Client;
  readonly access: Access;
  /** Identifies the Redis process, which no connection outlives. */
  runId: string;
}

/** Error replies which mean that Redis cannot serve any command at the moment. */
const UNAVAILABLE_REPLY = /^(?:LOADING|BUSY|NOAUTH|WRONGPASS) /;

const CLOSED_BY_SERVER = /^Socket closed|ECONNRESET|alert/;
const MAX_CLIENTS_ERROR = /max number of clients|Socket closed|ECONNRESET/;
/** How many times to request a higher `maxclients`. */
const RAISE_LIMIT_ATTEMPTS = 5;
const CONNECT_RETRY_MS = 10;

function connectErrorHint(message: string, { tls }: Access): string | null {
  if (/^(?:NOAUTH|WRONGPASS)/.test(message))
    return "authentication failed; set `login_file` to a file with valid credentials";
  if (message.startsWith("Unknown RESP type")) return "the server at this address is not Redis";
  if (/wrong version number|packet length/.test(message)) return "the server does not use TLS on this port";
  if (!CLOSED_BY_SERVER.test(message)) return null;
  if (tls === null)
    return "the server closed the connection; if it uses TLS, set `tls_ca_file` to its CA certificate";
  return tls.cert === undefined
    ? "the server closed the connection; it may require `tls_cert_file` and `tls_key_file`"
    : null;
}

/** A lazily opened Redis connection that runs one operation at a time. */
export class RedisConnection implements AsyncDisposable {
  readonly #clock: Clock;
  readonly #options: ConnectionOptions;
  #opened: OpenConnection | null = null;
  #queue: Promise<unknown> = Promise.resolve();

  constructor(deps: { readonly clock: Clock }, options: ConnectionOptions) {
    this.#clock = deps.clock;
    this.#options = options;
  }

  /** Runs `work` on the connection. On timeout, rejects with `EngineUnreachable` and blocks further sends. */
  run<T>(deadlineMs: number, work: (send: Send, runId: string) => Promise<T>): Promise<T> {
    const queued = this.#queue.then(() => this.#runWithDeadline(deadlineMs, work));
    this.#queue = queued.catch(() => {});
    return queued;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#queue;
    this.#drop();
  }

  async #runWithDeadline<T>(deadlineMs: number, work: (send: Send, runId: string) => Promise<T>): Promise<T> {
    const run = (signal: AbortSignal): Promise<T> =>
      this.#open(signal).then((opened) => work((command) => this.#send(opened, command), opened.runId));
    try {
      return await raceTimeout(excludingCpuWait(this.#clock), deadlineMs, run, () => {
        throw this.#unreachable("the request timed out");
      });
    } catch (error) {
      if (error instanceof EngineUnreachable) this.#drop();
      throw error;
    }
  }

  /** Opens or reuses the Redis connection. `signal` is aborted when the caller has stopped waiting. */
  async #open(signal: AbortSignal): Promise<OpenConnection> {
    if (this.#opened?.client.isReady === true) return this.#opened;
    for (let tries = 0; ; tries += 1) {
      try {
        return await this.#connect(signal);
      } catch (error) {
        const isFull = error instanceof EngineUnreachable && MAX_CLIENTS_ERROR.test(error.message);
        const isOver =
          signal.aborted || tries === (RAISE_LIMIT_ATTEMPTS * WATCHDOG_RETRY_MS) / CONNECT_RETRY_MS;
        if (!isFull || isOver) throw error;
        if (tries % (WATCHDOG_RETRY_MS / CONNECT_RETRY_MS) === 0 && !this.#options.requestExtraConnections())
          throw error;
        await this.#clock.sleep(CONNECT_RETRY_MS);
      }
    }
  }

  async #connect(signal: AbortSignal): Promise<OpenConnection> {
    this.#drop();
    const isProven = await this.#options.ownership.checkSocket();
    const access = await this.access();
    signal.throwIfAborted();
    const client = this.#options.createClient(this.#options, access);
    const opened = { client, access, runId: "" };
    this.#opened = opened;
    try {
      await client.connect();
      await this.#authenticate(opened, isProven);
      return opened;
    } catch (error) {
      this.#drop();
      if (error instanceof EngineUnreachable) throw error;
      const message = errorMessage(error);
      if (error instanceof CommandUnavailable) throw this.#unreachable(message, true);
      const { localState } = this.#options;
      // The agent has stopped between switching the port to TLS and recording that.
      if ((await localState.read()).isSwitchingTls && CLOSED_BY_SERVER.test(message))
        await localState.change({ usesTls: true, isSwitchingTls: false });
      const hint = connectErrorHint(message, access);
      throw this.#unreachable(hint === null ? message : `${hint} (${message})`, hint !== null);
    }
  }

  /** Whether Redis uses TLS that the operator set up. */
  get hasOperatorTls(): boolean {
    return this.#opened?.access.tls?.ca !== undefined;
  }

  /** Returns the Redis credentials, falling back to those that the agent set up. */
  async access(): Promise<Access> {
    return withOwnAccess(await this.#options.access(), await this.#options.localState.read());
  }

  /**
   * Logs in and verifies that this is the expected Redis. If the server allows `INFO` without a login, it is verified
   * before the password is sent.
   */
  async #authenticate(opened: OpenConnection, isProven: boolean): Promise<void> {
    const { ownership, localState } = this.#options;
    const { ownRunId, promotion } = await localState.read();
    const knownRunId = ownRunId ?? promotion?.runId ?? null;
    const queryInfo = async (): Promise<Info> =>
      parseInfo((await send(opened, ["INFO", "server"])) as string);
    if (!isProven) {
      const anonymousInfo = await queryInfo().catch((error: unknown) => {
        if (error instanceof ErrorReply) return null;
        throw error;
      });
      if (anonymousInfo !== null) await ownership.checkInfo(anonymousInfo, knownRunId);
    }
    const { login } = opened.access;
    if (login !== null) await send(opened, ["AUTH", login.name, login.password]);
    const info = await queryInfo();
    if (!isProven) await ownership.checkInfo(info, knownRunId);
    opened.runId = info.get("run_id") ?? "";
    // If the disk is full, the next state update saves Redis's `run_id`; taking a lease always needs an update.
    await localState.change({ ownRunId: info.get("run_id") ?? null }).catch(() => {});
  }

  async #send(opened: OpenConnection, command: readonly string[]): Promise<unknown> {
    try {
      return await send(opened, command);
    } catch (error) {
      if (error instanceof ErrorReply && !UNAVAILABLE_REPLY.test(error.message)) throw error;
      throw this.#unreachable(errorMessage(error));
    }
  }

  #unreachable(reason: string, needsOperator = false): EngineUnreachable {
    const { host, port } = this.#options;
    return new EngineUnreachable(`Redis at ${joinAddress(host, String(port))}: ${reason}`, { needsOperator });
  }

  #drop(): void {
    const client = this.#opened?.client;
    this.#opened = null;
    if (client?.isOpen === true) client.destroy();
  }
}

async function send({ client, access }: OpenConnection, command: readonly string[]): Promise<unknown> {
  const [name = "", ...args] = command;
  try {
    return await client.sendCommand([access.renamed.get(name) ?? name, ...args]);
  } catch (error) {
    throw explainRefusal(error, command);
  }
}
