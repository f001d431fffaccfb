import { access, constants } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

import PQueue from "p-queue";

import { HostDelay } from "#agent/lib/host-delay.ts";
import type { PrivilegedResponse, PrivilegedRequest, StreamingRequest } from "#agent/ports/privileged.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { RootHelperPool } from "./root-helper-pool.ts";

/** Where the root helper listens, when it is installed: see agent/privileged/main.ts. */
const SOCKET = "/run/muster-privileged.sock";
/** Limits per root helper queue. A running request is a process, counted in the socket's `MaxConnections=`. */
const RUNNING_MAX = 8;
const WAITING_MAX = 2048;
const WAIT_MS_MAX = 600_000;
/** After these errors the root helper has not read the request, so it is safe to resend. */
const NOT_DELIVERED = new Set<string | null>(["ENOENT", "ECONNREFUSED", "EAGAIN", "ECONNRESET", "EPIPE"]);
const RETRY_MS = 200;
const RETRYING_MS_MAX = 15_000;

/** Executes a request as root. Rejects with the reason if it fails. */
export type Privileged = (request: PrivilegedRequest) => Promise<PrivilegedResponse>;

/** Shared root helper client. Retained if the socket disappears, so nothing falls back to the agent's user. */
let client: Privileged | null = null;

/** Returns the root helper's client, or null if there is no helper: programs then run as the agent's own user. */
export async function findPrivileged(): Promise<Privileged | null> {
  const isAvailable = await access(SOCKET, constants.W_OK).then(
    () => process.getuid?.() !== 0,
    () => false,
  );
  if (isAvailable) client ??= privilegedClient(SOCKET);
  return client;
}

/** Queues requests, and resends those that did not reach the root helper. */
export function privilegedClient(socket: string): Privileged {
  const pool = new RootHelperPool(socket);
  const queues: Partial<Record<ReturnType<typeof queueOf>, PQueue>> = {};
  return async (request) => {
    const queue = (queues[queueOf(request)] ??= new PQueue({ concurrency: RUNNING_MAX }));
    if (queue.size >= WAITING_MAX) throw new HostDelay("too many requests are waiting for the root helper");
    const deadlineMs = performance.now() + WAIT_MS_MAX;
    const response = await queue.add(async () => {
      if (performance.now() > deadlineMs)
        throw new HostDelay("the request waited too long for the root helper");
      return deliver(pool, request);
    });
    if (response.error !== undefined) throw new Error(response.error);
    return response;
  };
}

/**
 * Picks a root helper request's queue. Signals fence workloads and starts race a lease, so each has its own. Instances
 * also have one, so that databases do not wait behind hundreds of them.
 */
function queueOf(
  request: PrivilegedRequest,
): "signals" | "starts" | "storage" | "instances" | "network" | "volumes" | "others" {
  if (request.do === "signal" || request.do === "service") return "signals";
  if (request.do === "start" || request.do === "tap" || request.do === "fence") return "starts";
  if (request.do === "lvm" || request.do === "volume" || request.do === "weigh") return "storage";
  // Measuring and growing wait for as long as a volume's writes do.
  if (request.do === "container-volume")
    return request.to === "start" || request.to === "stop" ? "volumes" : "storage";
  if (request.do === "network") return "network";
  if (request.do === "maps") return "others";
  return request.unit.startsWith("instance-") ? "instances" : "others";
}

/** Sends a request to a root helper of its own, without queuing. The caller reads the streamed reply. */
export function sendPrivileged(request: StreamingRequest): Socket {
  const connection = connect(SOCKET);
  connection.write(`${JSON.stringify(request)}\n`);
  return connection;
}

async function deliver(pool: RootHelperPool, request: PrivilegedRequest): Promise<PrivilegedResponse> {
  const deadlineMs = performance.now() + RETRYING_MS_MAX;
  for (;;) {
    try {
      return await pool.send(request);
    } catch (error) {
      if (!NOT_DELIVERED.has(errorCode(error)) || performance.now() > deadlineMs) throw error;
    }
    await sleep(RETRY_MS);
  }
}
