import type { Server } from "node:http";
import { Socket } from "node:net";

const REQUEST_TIMEOUT = "ERR_HTTP_REQUEST_TIMEOUT";
const HTTP_ON_TLS_PORT = "ERR_SSL_HTTP_REQUEST";
/** Time for the client to read the error and disconnect. */
const LINGER_MS_MAX = 5000;

/**
 * Responds to requests that fail before routing: oversized headers, timeouts, or invalid HTTP.
 *
 * After a process pause (SIGSTOP, a paused VM), Node checks timeouts before reading sockets. A connection with no bytes
 * read therefore times out only if no data is pending. Node restarts the timer once a request begins.
 *
 * The connection closes at once if no response is possible (failed or slow TLS handshake), otherwise on client
 * disconnect or after `lingerMs`.
 */
export function handleMalformedRequests(server: Server, { lingerMs = LINGER_MS_MAX } = {}): void {
  const refuse = (error: NodeJS.ErrnoException, caller: Socket): void => {
    const socket = error.code === HTTP_ON_TLS_PORT ? rawSocketOf(caller) : caller;
    const text = isHttpError(error) && socket.writable ? errorResponseOf(error) : null;
    if (text === null) {
      socket.destroy();
      return;
    }
    const timer = setTimeout(() => socket.destroy(), lingerMs);
    timer.unref();
    socket.once("close", () => clearTimeout(timer));
    socket.end(text);
  };
  server.on("clientError", (error: NodeJS.ErrnoException, socket: Socket) => {
    if (error.code !== REQUEST_TIMEOUT || socket.bytesRead > 0) {
      refuse(error, socket);
      return;
    }
    // Node reads pending socket data between timers and `setImmediate`.
    setImmediate(() => {
      if (socket.bytesRead === 0) refuse(error, socket);
    });
  });
}

/** Returns the TCP socket under a TLS socket, for responding to a plaintext client. */
function rawSocketOf(socket: Socket): Socket {
  const { _parent: parent } = socket as { _parent?: unknown };
  return parent instanceof Socket ? parent : socket;
}

function isHttpError({ code }: NodeJS.ErrnoException): boolean {
  return code === REQUEST_TIMEOUT || code === HTTP_ON_TLS_PORT || code?.startsWith("HPE_") === true;
}

function errorResponseOf(error: NodeJS.ErrnoException): string {
  const [status, code, message] =
    error.code === "HPE_HEADER_OVERFLOW"
      ? (["431 Request Header Fields Too Large", "too_large", "the headers are too large"] as const)
      : error.code === REQUEST_TIMEOUT
        ? (["408 Request Timeout", "bad_request", "the request took too long to arrive"] as const)
        : error.code === HTTP_ON_TLS_PORT
          ? ([
              "400 Bad Request",
              "bad_request",
              "this port speaks HTTPS; begin the URL with https://",
            ] as const)
          : (["400 Bad Request", "bad_request", "the request is not valid HTTP"] as const);
  const body = JSON.stringify({ error: { code, message, facts: {} } });
  const head = [
    `HTTP/1.1 ${status}`,
    "connection: close",
    "content-type: application/json",
    `content-length: ${Buffer.byteLength(body)}`,
  ];
  return `${head.join("\r\n")}\r\n\r\n${body}`;
}
