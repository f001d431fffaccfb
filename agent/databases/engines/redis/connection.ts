import { createClient, ErrorReply } from "redis";

import type { Clock } from "#agent/ports/clock.ts";
import { EngineUnreachable } from "#agent/databases/engines/engine.ts";
import { DEFAULT_USER } from "#shared/databases/port-users.ts";
import type { Access } from "./access.ts";
import { joinAddress } from "./address.ts";
import { parseInfo, type Info } from "./info.ts";
import type { RedisMemory } from "./memory.ts";
import type { Ownership } from "./ownership.ts";

/** Sends one command. Rejects with an ErrorReply when Redis refuses it. */
export type Send = (command: readonly string[]) => Promise<unknown>;

interface ConnectionOptions {
  readonly host: string;
  readonly port: number;
  /** How to get into it; asked for each connection. */
  readonly access: () => Promise<Access>;
  readonly ownership: Ownership;
  readonly memory: RedisMemory;
  /** Asks for a few more connections, when clients have used up all. False: there is nobody to ask. */
  readonly askForRoom: () => boolean;
}

const connect = ({ host, port }: ConnectionOptions, { tls }: Access) => {
  const place = { host, port, reconnectStrategy: false } as const;
  // It is on this host: what its certificate calls it is of no matter, as with Redis's own tools.
  const secure = { ...place, ...tls, tls: true, checkServerIdentity: () => undefined } as const;
  return createClient({
    RESP: 2,
    socket: tls === null ? place : secure,
    disableClientInfo: true,
    maintNotifications: "disabled",
  });
};
type Client = ReturnType<typeof connect>;

/** A client with what it has to know of its Redis. */
interface Opened {
  readonly client: Client;
  readonly access: Access;
}

/** What Redis answers while it cannot do anything for anybody. */
const BUSY = /^(?:LOADING|BUSY|NOAUTH|WRONGPASS) /;

/** What it says, or does, when clients have used up all connections. */
const FULL = /max number of clients|Socket closed|ECONNRESET/;
/** How often it is asked for room, and how long there is some. Milliseconds. */
const ROOM_TRIES = 5;
const ROOM_MS = 100;
/** How often it is tried to get in meanwhile. Milliseconds. */
const ROOM_EVERY_MS = 10;

/** What it means when a new connection is of no use. */
function meaningOf(said: string, { tls }: Access): string | null {
  if (/^(?:NOAUTH|WRONGPASS)/.test(said)) return "`login_file` has to name a file with a login that it takes";
  if (said.startsWith("Unknown RESP type")) return "what answers there is no Redis";
  if (/wrong version number|packet length/.test(said)) return "it speaks no TLS there";
  if (!/^Socket closed|ECONNRESET|alert/.test(said)) return null;
  if (tls === null) return "it hangs up; if it speaks TLS, `tls_ca_file` has to name its authority";
  return tls.cert === undefined ? "it hangs up; it may want `tls_cert_file` and `tls_key_file`" : null;
}

/** One connection, made when it is needed. Pieces of work have it one after another. */
export class RedisConnection implements AsyncDisposable {
  readonly #clock: Clock;
  readonly #options: ConnectionOptions;
  #opened: Opened | null = null;
  #last: Promise<unknown> = Promise.resolve();

  constructor(deps: { readonly clock: Clock }, options: ConnectionOptions) {
    this.#clock = deps.clock;
    this.#options = options;
  }

  /** Rejects with EngineUnreachable when the work is not done in time. It then cannot send anything more. */
  during<T>(deadlineMs: number, work: (send: Send) => Promise<T>): Promise<T> {
    const turn = this.#last.then(() => this.#do(deadlineMs, work));
    this.#last = turn.catch(() => {});
    return turn;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#last;
    this.#drop();
  }

  async #do<T>(deadlineMs: number, work: (send: Send) => Promise<T>): Promise<T> {
    const done = new AbortController();
    const expiry = this.#clock.sleep(deadlineMs, done.signal).then(() => {
      throw this.#unreachable("no answer in time");
    });
    expiry.catch(() => {});
    try {
      const opening = this.#open(done.signal);
      const working = opening.then((opened) => work((command) => this.#send(opened, command)));
      return await Promise.race([working, expiry]);
    } catch (error) {
      if (error instanceof EngineUnreachable) this.#drop();
      throw error;
    } finally {
      done.abort();
    }
  }

  /** @param over nobody waits for it any more */
  async #open(over: AbortSignal): Promise<Opened> {
    if (this.#opened?.client.isReady === true) return this.#opened;
    for (let tries = 0; ; tries += 1) {
      try {
        return await this.#connect(over);
      } catch (error) {
        const isFull = error instanceof EngineUnreachable && FULL.test(error.message);
        const isOver = over.aborted || tries === (ROOM_TRIES * ROOM_MS) / ROOM_EVERY_MS;
        if (!isFull || isOver) throw error;
        if (tries % (ROOM_MS / ROOM_EVERY_MS) === 0 && !this.#options.askForRoom()) throw error;
        await this.#clock.sleep(ROOM_EVERY_MS);
      }
    }
  }

  async #connect(over: AbortSignal): Promise<Opened> {
    this.#drop();
    const isProven = await this.#options.ownership.look();
    const access = await this.access();
    over.throwIfAborted();
    const client = connect(this.#options, access);
    const opened = { client, access };
    this.#opened = opened;
    client.on("error", () => {}); // Each command that was under way rejects with it.
    try {
      await client.connect();
      await this.#enter(opened, isProven);
      return opened;
    } catch (error) {
      this.#drop();
      if (error instanceof EngineUnreachable) throw error;
      const said = messageOf(error);
      const meaning = meaningOf(said, access);
      throw this.#unreachable(meaning === null ? said : `${meaning} (${said})`, meaning !== null);
    }
  }

  /** Whether the connection that there is now speaks TLS. */
  get isSecure(): boolean {
    return (this.#opened?.access.tls ?? null) !== null;
  }

  /** Once the agent has given a Redis a password of its own, it uses that one. */
  async access(): Promise<Access> {
    const [access, { password, ownUser }] = await Promise.all([
      this.#options.access(),
      this.#options.memory.read(),
    ]);
    const own = password === null ? null : { name: ownUser ?? DEFAULT_USER, password };
    return { ...access, login: access.login ?? own };
  }

  /** Logs in, and makes sure that this is the Redis that is meant: without telling it the password if it says who it is before that. */
  async #enter(opened: Opened, isProven: boolean): Promise<void> {
    const { ownership, memory } = this.#options;
    const { ownRunId, promotion } = await memory.read();
    const known = ownRunId ?? promotion?.runId ?? null;
    const ask = async (): Promise<Info> => parseInfo((await send(opened, ["INFO", "server"])) as string);
    if (!isProven) {
      const stranger = await ask().catch((error: unknown) => {
        if (error instanceof ErrorReply) return null;
        throw error;
      });
      if (stranger !== null) await ownership.check(stranger, known);
    }
    const { login } = opened.access;
    if (login !== null) await send(opened, ["AUTH", login.name, login.password]);
    const info = await ask();
    if (!isProven) await ownership.check(info, known);
    // On a full disk it is written with the next change: no lease is taken without one.
    await memory.change({ ownRunId: info.get("run_id") ?? null }).catch(() => {});
  }

  async #send(opened: Opened, command: readonly string[]): Promise<unknown> {
    try {
      return await send(opened, command);
    } catch (error) {
      if (error instanceof ErrorReply && !BUSY.test(error.message)) throw error;
      throw this.#unreachable(messageOf(error));
    }
  }

  #unreachable(reason: string, isLasting = false): EngineUnreachable {
    const { host, port } = this.#options;
    return new EngineUnreachable(`Redis at ${joinAddress(host, String(port))}: ${reason}`, { isLasting });
  }

  #drop(): void {
    const client = this.#opened?.client;
    this.#opened = null;
    if (client?.isOpen === true) client.destroy();
  }
}

/** Under the name that the command has there. */
function send({ client, access }: Opened, [name = "", ...args]: readonly string[]): Promise<unknown> {
  return client.sendCommand([access.renamed.get(name) ?? name, ...args]);
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
