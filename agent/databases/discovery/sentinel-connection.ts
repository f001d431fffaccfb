import type { Socket } from "node:net";

import type { WorkQueue } from "#agent/lib/fair-scheduling/work-queue.ts";
import { SENTINEL_UNREAD_BYTES_MAX } from "#shared/lib/limits.ts";
import { rateLimitKeyOf } from "#shared/lib/rate-limit-key.ts";
import { CommandReader, RespProtocolError } from "#shared/databases/discovery/resp-command-reader.ts";
import type { SentinelEvent } from "#shared/databases/discovery/sentinel-events.ts";
import { encode, type Reply } from "#shared/databases/discovery/resp-encoder.ts";
import {
  handleCommand,
  messagesFor,
  isSubscribed,
  type SentinelContext,
  type Session,
} from "#shared/databases/discovery/sentinel-session.ts";

/** Idle Sentinel clients are disconnected after this long, unless they are subscribed to events. */
const IDLE_MS_MAX = 15 * 60_000;
/** How long a Sentinel client may take to complete a command, or to close after its last reply. */
const COMMAND_MS_MAX = 10_000;
/** How many Sentinel events may be queued for one subscriber before it is disconnected. */
const EVENTS_MAX = 4096;

interface Deps {
  readonly clusterView: (source: string) => SentinelContext;
  readonly work: WorkQueue;
}

/** One client connection to the agent's Redis Sentinel endpoint. */
export class SentinelConnection {
  readonly #deps: Deps;
  readonly #socket: Socket;
  readonly #source: string;
  readonly #reader = new CommandReader();
  readonly #events: SentinelEvent[] = [];
  #session: Session;
  #isQueued = false;
  #deadline: NodeJS.Timeout | undefined;

  constructor(deps: Deps, socket: Socket, session: Session) {
    this.#deps = deps;
    this.#socket = socket;
    this.#source = rateLimitKeyOf(socket.remoteAddress ?? "");
    this.#session = session;
    socket.setTimeout(IDLE_MS_MAX, () => {
      if (!isSubscribed(this.#session) || socket.writableLength > 0) socket.destroy();
    });
    // Sentinel commands may still be queued when the client closes its side of the connection.
    socket.allowHalfOpen = true;
    // latin1 maps each byte to one character.
    socket.setEncoding("latin1");
    socket.on("data", (bytes: string) => {
      if (!socket.writable) return;
      socket.pause();
      this.#reader.push(bytes);
      this.#wake();
    });
    socket.on("drain", () => this.#wake());
    socket.on("end", () => this.#wake());
    socket.on("close", () => this.#clearDeadline());
  }

  publish(event: SentinelEvent): void {
    if (!isSubscribed(this.#session)) return;
    if (this.#events.push(event) > EVENTS_MAX) this.#socket.destroy();
    else this.#wake();
  }

  #wake(): void {
    if (this.#isQueued) return;
    this.#isQueued = true;
    this.#deps.work.run(this.#source, () => (this.#isQueued = this.#step()));
  }

  /** Sends a Sentinel client one event, or runs one of its commands. Returns whether there may be more to do. */
  #step(): boolean {
    const socket = this.#socket;
    if (!socket.writable) return false;
    const event = this.#events.shift();
    if (event === undefined) return !socket.writableNeedDrain && this.#runCommand();
    this.#write(messagesFor(this.#session, event));
    if (socket.writableLength > SENTINEL_UNREAD_BYTES_MAX) socket.destroy();
    return true;
  }

  #runCommand(): boolean {
    try {
      const command = this.#reader.next();
      if (command === null) {
        if (this.#socket.readableEnded) this.#socket.end();
        return this.#awaitClient();
      }
      this.#clearDeadline();
      const view = this.#deps.clusterView(this.#source);
      const { session, replies, ends } = handleCommand(this.#session, command, view);
      this.#session = session;
      this.#write(replies);
      if (ends !== true) return true;
    } catch (error) {
      if (!(error instanceof RespProtocolError)) throw error;
      this.#write([{ error: `ERR Protocol error: ${error.message}` }]);
    }
    this.#socket.end();
    return this.#awaitClient();
  }

  #awaitClient(): false {
    if (this.#reader.isEmpty && this.#socket.writable) this.#clearDeadline();
    else this.#deadline ??= setTimeout(() => this.#socket.destroy(), COMMAND_MS_MAX).unref();
    this.#socket.resume();
    return false;
  }

  #clearDeadline(): void {
    clearTimeout(this.#deadline);
    this.#deadline = undefined;
  }

  #write(replies: readonly Reply[]): void {
    if (replies.length === 0) return;
    this.#socket.write(replies.map((reply) => encode(reply, this.#session.protocol)).join(""), "utf8");
  }
}
