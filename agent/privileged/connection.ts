import type { Readable, Writable } from "node:stream";

import type {
  StreamingRequest,
  KeepAlive,
  PrivilegedRequest,
  PrivilegedResponse,
} from "#agent/ports/privileged.ts";
import { parseHelperRequest } from "./request-validation.ts";

const REQUEST_CHARS_MAX = 256 * 1024;

export interface ConnectionLimits {
  /** How long the root helper waits for a further request. */
  readonly idleMs: number;
  /** After this long, a response is the connection's last. */
  readonly reuseMs: number;
  readonly requestMs: number;
}

/** The sum of these limits must stay below `RuntimeMaxSec=` in systemd/muster-privileged@.service. */
const LIMITS: ConnectionLimits = { idleMs: 10_000, reuseMs: 45_000, requestMs: 60_000 };

interface Deps {
  readonly input: Readable;
  readonly output: Writable;
  readonly handle: (request: PrivilegedRequest) => Promise<PrivilegedResponse>;
  /** Hands the connection to another process, which responds. */
  readonly handOver: (request: StreamingRequest) => Promise<void>;
}

/**
 * Serves a connection's requests, one at a time. The process must exit afterwards: systemd then kills whatever a
 * failed or overdue request has left running.
 */
export async function serveConnection(deps: Deps, limits = LIMITS): Promise<void> {
  const { input, output, handle, handOver } = deps;
  const respond = (response: PrivilegedResponse & KeepAlive): Promise<unknown> =>
    new Promise((resolve) => output.write(`${JSON.stringify(response)}\n`, resolve));
  output.on("error", () => undefined); // The agent has disconnected, which also ends the input.
  const reuseUntilMs = performance.now() + limits.reuseMs;
  const chunks: AsyncIterator<string> = input.setEncoding("utf8")[Symbol.asyncIterator]();
  try {
    for (;;) {
      const line = await within(limits.idleMs, readLine(chunks));
      if (line === null) return;
      const request = parseHelperRequest(line);
      if (request.do === "install" || request.do === "pause") {
        input.destroy();
        await within(limits.requestMs, handOver(request));
        return;
      }
      const response = await within(limits.requestMs, handle(request));
      if (response === null) throw new Error("the root helper did not finish the request in time");
      const keepAlive = performance.now() < reuseUntilMs;
      await respond({ ...response, ...(keepAlive && { keepAlive }) });
      if (!keepAlive) return;
    }
  } catch (error) {
    // Prefer the failed program's stderr to the generic error message.
    const { stderr = "", message } = error as { readonly stderr?: string; readonly message: string };
    await respond({ error: stderr.trim() || message });
  }
}

/** Returns null if the agent has closed the connection. The agent sends nothing while it awaits a response. */
async function readLine(chunks: AsyncIterator<string>): Promise<string | null> {
  let text = "";
  while (!text.includes("\n")) {
    const chunk = text.length > REQUEST_CHARS_MAX ? null : await chunks.next();
    if (chunk?.done === false) text += chunk.value;
    else if (text === "") return null;
    else throw new Error("invalid root helper request: incomplete or too long");
  }
  return text;
}

/** Returns null if the work is not done in time. */
async function within<T>(ms: number, work: Promise<T>): Promise<T | null> {
  const overdue = Promise.withResolvers<null>();
  using _timer = setTimeout(overdue.resolve, ms, null);
  return await Promise.race([work, overdue.promise]);
}
