import type { Socket } from "node:net";

import { decodeReply, type Reply } from "#shared/databases/discovery/resp-decoder.ts";
import { encode } from "#shared/databases/discovery/resp-encoder.ts";
import { connectToDatabase, type DatabaseEndpoint } from "./database-socket.ts";

/** Ten times the reply to `COMMAND`, the longest that muster asks for. */
const REPLY_CHARS_MAX = 4 * 1024 * 1024;

interface Options extends DatabaseEndpoint {
  /** The names that the operator has given to commands. */
  readonly renamed?: Readonly<Record<string, string>>;
}

/**
 * The Redis connection of the lease watchdog and the proxy. It sends each pipeline at once and in one piece, which the
 * fence relies on. The Redis library promises neither, and would add 26 MB to each process.
 */
export class PipelineConnection {
  readonly socket: Socket;
  /** Resolves with the reason when the connection has ended. */
  readonly closed: Promise<Error>;
  readonly #renamed: Readonly<Record<string, string>>;
  readonly #waiting: PromiseWithResolvers<Reply>[] = [];
  #received = "";

  constructor({ renamed = {}, ...endpoint }: Options, onReady = (): void => {}) {
    this.#renamed = renamed;
    this.socket = connectToDatabase(endpoint, onReady);
    this.socket.setNoDelay().setEncoding("latin1");
    this.socket.on("data", (text: string) => this.#read(text));
    this.socket.on("timeout", () => this.socket.destroy(new Error("the connection timed out")));
    this.closed = new Promise((resolve) => {
      const fail = (error: Error): void => {
        for (const { reject } of this.#waiting.splice(0)) reject(error);
        resolve(error);
      };
      this.socket.on("error", fail).on("close", () => fail(new Error("the connection closed")));
    });
  }

  /** Returns the commands' replies. Rejects only if the connection ends; an error reply is a value. */
  async send(commands: readonly (readonly string[])[]): Promise<Reply[]> {
    if (this.socket.destroyed) throw new Error("the connection closed");
    const replies = commands.map(() => Promise.withResolvers<Reply>());
    this.#waiting.push(...replies);
    this.socket.write(this.encode(commands));
    return Promise.all(replies.map(({ promise }) => promise));
  }

  encode(commands: readonly (readonly string[])[]): string {
    return commands.map(([name = "", ...args]) => encode([this.#renamed[name] ?? name, ...args], 2)).join("");
  }

  #read(text: string): void {
    this.#received += text;
    try {
      for (let decoded; (decoded = decodeReply(this.#received)) !== null;) {
        this.#received = this.#received.slice(decoded.end);
        this.#waiting.shift()?.resolve(decoded.reply);
      }
      if (this.#received.length > REPLY_CHARS_MAX) throw new Error("the server's reply is too long");
    } catch (error) {
      this.socket.destroy(error as Error);
    }
  }
}
