import { once } from "node:events";
import type { Socket } from "node:net";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { excludingCpuWait, startTimer } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import type { Locate } from "#agent/databases/engines/untrusted-paths.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ENGINE_RESPONSE_BYTES_MAX } from "#shared/lib/limits.ts";

const GREETING_LINES = 2;
/** Terminator of each Tarantool admin console response, which is a YAML document. */
const DOCUMENT_END = "\n...\n";
/** Matches a base64 string in YAML, which is unescaped and may be quoted. */
const RESPONSE = /^- '?([\w+/=]+)'?$/m;

/** Client for the Tarantool admin console, the Unix socket that init.lua opens. */
export class AdminConsole {
  readonly #clock: Clock;
  readonly #path: string;
  readonly #locate: Locate | undefined;
  /** The resolved path of Tarantool's admin socket, cached so that a lease renewal needs no file operation. */
  #socket: WorkloadPath;

  /** @param locate Validates a symlinked path. If absent, no link is followed, as it could lead to another database. */
  constructor(clock: Clock, path: string, locate?: Locate) {
    this.#clock = clock;
    this.#path = path;
    this.#locate = locate;
    this.#socket = WorkloadPath.entry(path);
  }

  /**
   * Runs a program on a new connection. Program and request are sent in base64, so nothing in them is read as Lua or ends the line. The
   * program runs to its end even after the timeout.
   *
   * @param program Lua. It gets `call` and the request as JSON, and returns JSON in base64.
   */
  async run(
    program: string,
    [call, request]: readonly [call: string, request: object],
    timeoutMs: number,
  ): Promise<unknown> {
    const [code, ...values] = [program, call, JSON.stringify(request)].map(
      (text) => `decode('${Buffer.from(text).toString("base64")}')`,
    );
    const line = `local decode = require('digest').base64_decode return loadstring(${code}, '=muster')(${values.join()})`;
    const document = await sendLine(this.#clock, await this.#connect(), line, timeoutMs);
    const [, response] = RESPONSE.exec(document) ?? [];
    if (response === undefined) throw new Error(`the Tarantool admin call "${call}" failed: ${document}`);
    return JSON.parse(Buffer.from(response, "base64").toString());
  }

  async #connect(): Promise<Socket> {
    try {
      return await connectTo(this.#socket);
    } catch {
      const located = await this.#locate?.(this.#path).catch(() => undefined);
      this.#socket = located ?? WorkloadPath.entry(this.#path);
      return connectTo(this.#socket);
    }
  }
}

/** Connects without a timeout, because a Unix socket accepts or refuses immediately. */
async function connectTo(path: WorkloadPath): Promise<Socket> {
  try {
    const socket = path.connectSync();
    await once(socket, "connect");
    return socket;
  } catch (error) {
    throw new EngineUnreachable(
      errorMessage(error).replace(/\/proc\/self\/fd\/\d+$/, "at the Tarantool admin console"),
    );
  }
}

function sendLine(clock: Clock, connection: Socket, line: string, timeoutMs: number): Promise<string> {
  return new Promise((resolve, reject) => {
    let received = "";
    const fail = (why: string): void => {
      connection.destroy();
      reject(new EngineUnreachable(why));
    };
    const deadline = startTimer(excludingCpuWait(clock), timeoutMs, () =>
      fail(`Tarantool did not respond within ${timeoutMs} ms`),
    );
    connection.setEncoding("utf8");
    connection.on("error", (error) => fail(error.message));
    connection.on("close", () => {
      deadline[Symbol.dispose]();
      fail("Tarantool closed the connection without responding");
    });
    connection.on("data", (text: string) => {
      received += text;
      if (received.length > ENGINE_RESPONSE_BYTES_MAX)
        fail(`the response from Tarantool exceeds ${ENGINE_RESPONSE_BYTES_MAX} bytes`);
      if (!received.endsWith(DOCUMENT_END)) return;
      resolve(received.split("\n").slice(GREETING_LINES).join("\n"));
      connection.destroy();
    });
    connection.write(`${line}\n`);
  });
}
