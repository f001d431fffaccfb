import { connect, type Socket } from "node:net";

import type { Command } from "#agent/databases/engines/redis/fence-commands.ts";
import { encode } from "#shared/databases/discovery/resp-encoder.ts";
import type { Target } from "./messages.ts";

/**
 * A Redis connection that sends each pipeline at once and in one piece, which the fence relies on. The Redis library
 * promises neither, and would add 26 MB to the watchdog.
 */
export class PipelineConnection {
  readonly socket: Socket;
  readonly #renamed: Target["renamed"];
  readonly #waiting: PromiseWithResolvers<string>[] = [];
  #received = "";

  constructor({ host, port, tls, renamed }: Pick<Target, "host" | "port" | "tls" | "renamed">) {
    this.#renamed = renamed;
    // Redis is on this host, so skip hostname verification, as Redis's own tools do.
    const secure = { host, port, ...tls, checkServerIdentity: () => undefined };
    this.socket = tls === null ? connect(port, host) : process.getBuiltinModule("node:tls").connect(secure);
    this.socket.setNoDelay().setEncoding("latin1");
    this.socket.on("data", (text: string) => this.#read(text));
    this.socket.on("timeout", () => this.socket.destroy());
    this.socket.on("error", (error) => this.#fail(error));
    this.socket.on("close", () => this.#fail(new Error("the connection closed")));
  }

  /** Returns each reply as text: an error begins with "-", and an array is reduced to its last element. */
  async send(commands: readonly Command[]): Promise<string[]> {
    if (this.socket.destroyed) throw new Error("the connection closed");
    const replies = commands.map(() => Promise.withResolvers<string>());
    this.#waiting.push(...replies);
    this.socket.write(
      commands.map(([name = "", ...args]) => encode([this.#renamed[name] ?? name, ...args], 2)).join(""),
    );
    return Promise.all(replies.map(({ promise }) => promise));
  }

  #read(text: string): void {
    this.#received += text;
    for (let reply; (reply = parseReply(this.#received, 0)) !== null;) {
      this.#received = this.#received.slice(reply.end);
      this.#waiting.shift()?.resolve(reply.text);
    }
  }

  #fail(error: Error): void {
    for (const { reject } of this.#waiting.splice(0)) reject(error);
  }
}

/** Parses a scalar or a flat array. Returns null if it is incomplete. */
function parseReply(input: string, from: number): { readonly text: string; readonly end: number } | null {
  const end = input.indexOf("\r\n", from) + 2;
  if (end === 1) return null;
  const size = Number(input.slice(from + 1, end));
  if (input[from] === "$" && size >= 0)
    return input.length < end + size + 2 ? null : { text: input.slice(end, end + size), end: end + size + 2 };
  let reply: ReturnType<typeof parseReply> = { text: input.slice(from, end - 2), end };
  if (from === 0 && input[0] === "*")
    for (let n = 0; n < size && reply !== null; n += 1) reply = parseReply(input, reply.end);
  return reply;
}
