import type { RequestListener } from "node:http";
import type { Socket } from "node:net";

import type { Clock } from "#agent/ports/clock.ts";
import { HTTP_PIPELINED_MAX } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import { rateLimitKeyOf } from "#shared/lib/rate-limit-key.ts";
import { WorkQueue } from "./work-queue.ts";

interface Connection {
  readonly source: string;
  /** Callbacks that release the slots held by a connection's pipelined HTTP requests, oldest first. */
  readonly pipelined: (() => void)[];
}

/**
 * Serves one request per connection at a time, through a WorkQueue. Node alone would start all pipelined requests at once, thousands per
 * packet. A connection that exceeds its address's share of them is closed, which pipelining clients must expect (RFC 9112, section 9.3.2).
 */
export function withFairScheduling(
  clock: Pick<Clock, "monotonicMs">,
  serve: RequestListener,
): RequestListener {
  const queue = new WorkQueue({ clock });
  const slots = new FairShareLimiter(HTTP_PIPELINED_MAX);
  const connections = new WeakMap<Socket, Connection>();
  const track = (socket: Socket): Connection => {
    const connection: Connection = { source: rateLimitKeyOf(socket.remoteAddress ?? ""), pipelined: [] };
    connections.set(socket, connection);
    socket.once("close", () => {
      for (const release of connection.pipelined) release();
    });
    return connection;
  };
  return (request, response) => {
    const { socket } = request;
    if (socket.destroyed) return;
    const { source, pipelined } = connections.get(socket) ?? track(socket);
    const start = (): void =>
      queue.run(source, () => {
        if (!socket.destroyed) serve(request, response);
      });
    // A pipelined HTTP response gets its socket once the previous response has been sent.
    if (response.socket !== null) return start();
    const release = slots.take(source);
    if (release === null) return void socket.destroy();
    pipelined.push(release);
    response.once("socket", () => {
      pipelined.shift()?.();
      // Defer the HTTP handler: Node is still assigning the socket and would finish a synchronous response twice.
      queueMicrotask(start);
    });
  };
}
