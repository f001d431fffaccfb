import { connect, type Socket } from "node:net";

import { HostDelay } from "#agent/lib/host-delay.ts";
import type { KeepAlive, PrivilegedRequest, PrivilegedResponse } from "#agent/ports/privileged.ts";

const RESPONSE_MS_MAX = 60_000;

/**
 * Reuses connections to the root helper. Each is a process that serves one request at a time, and closes the connection
 * when idle. The pool therefore never holds more connections than there were concurrent requests.
 */
export class RootHelperPool {
  readonly #socket: string;
  /** The most recently used connection is last and is taken first, so that surplus helpers exit. */
  #idle: Socket[] = [];

  constructor(socket: string) {
    this.#socket = socket;
  }

  /** Sends a request once. If the helper exits without reading it, the error is `EPIPE` or `ECONNRESET`. */
  async send(request: PrivilegedRequest): Promise<PrivilegedResponse> {
    this.#idle = this.#idle.filter(({ writable }) => writable);
    const connection = this.#idle.pop()?.ref() ?? this.#connect();
    const reply = await exchange(connection, JSON.stringify({ ...request, keepAlive: true }));
    const { keepAlive, ...response } = JSON.parse(reply) as PrivilegedResponse & KeepAlive;
    if (keepAlive === true) this.#idle.push(connection.unref());
    else connection.destroy();
    return response;
  }

  #connect(): Socket {
    const connection = connect(this.#socket).setEncoding("utf8");
    connection.on("error", () => undefined); // `exchange` reports the errors that concern a request.
    return connection.setTimeout(RESPONSE_MS_MAX, () =>
      connection.destroy(new HostDelay("the root helper is not responding")),
    );
  }
}

/** Writes one line and reads one. */
function exchange(connection: Socket, line: string): Promise<string> {
  return new Promise((resolve, reject) => {
    let reply = "";
    const onClose = (): void =>
      reject(connection.errored ?? new Error("the root helper exited without responding"));
    const onData = (chunk: string): void => {
      reply += chunk;
      if (!chunk.endsWith("\n")) return;
      connection.off("data", onData).off("close", onClose);
      resolve(reply);
    };
    connection.on("data", onData).on("close", onClose).write(`${line}\n`);
  });
}
