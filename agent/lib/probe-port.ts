import { connect } from "node:net";

import { errorCode } from "#shared/lib/system-error-code.ts";

/** Opens and closes a TCP connection. Returns the error's code, or null on success. */
export function probePort(
  { host, port }: { readonly host: string; readonly port: number },
  timeoutMs: number,
): Promise<string | null> {
  return new Promise((resolve) => {
    const socket = connect({ host, port, timeout: timeoutMs });
    const end = (error: string | null): void => {
      socket.destroy();
      resolve(error);
    };
    socket.once("connect", () => end(null));
    // After a stall, timers run before the event loop sees that the connection has succeeded.
    socket.once("timeout", () => setImmediate(end, "ETIMEDOUT"));
    socket.on("error", (error) => end(errorCode(error) ?? error.message));
  });
}
