import { access, constants } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

import PQueue from "p-queue";

import type { InstallOrder, PrivilegedAnswer, PrivilegedOrder } from "#agent/ports/privileged.ts";
import { errorCode } from "#shared/lib/error-code.ts";

/** Where the root helper listens, when it is installed: see agent/privileged/main.ts. */
const SOCKET = "/run/muster-privileged.sock";
const ANSWER_MS_MAX = 60_000;
/** Limits of each queue. Every running order is a process, and counts against the socket's `MaxConnections=`. */
const RUNNING_MAX = 8;
const WAITING_MAX = 2048;
const WAIT_MS_MAX = 600_000;
/** After these errors the helper has not read the order, so it is safe to send again. */
const NOT_DELIVERED = new Set<string | null>(["ENOENT", "ECONNREFUSED", "EAGAIN", "ECONNRESET", "EPIPE"]);
const RETRY_MS = 200;
const RETRYING_MS_MAX = 15_000;

/** Carries out an order as root. Rejects with the reason when it does not. */
export type Privileged = (order: PrivilegedOrder) => Promise<PrivilegedAnswer>;

/** One client per process. It is kept while the socket is away, so that nothing falls back to the agent's user then. */
let client: Privileged | null = null;

/** Null where there is no root helper: programs then run as the agent's own user. */
export async function findPrivileged(): Promise<Privileged | null> {
  const isThere = await access(SOCKET, constants.W_OK).then(
    () => process.getuid?.() !== 0,
    () => false,
  );
  if (isThere) client ??= privilegedClient(SOCKET);
  return client;
}

/** Queues orders, and resends those that did not reach the helper. */
export function privilegedClient(socket: string): Privileged {
  const queues: Partial<Record<ReturnType<typeof queueOf>, PQueue>> = {};
  return async (order) => {
    const queue = (queues[queueOf(order)] ??= new PQueue({ concurrency: RUNNING_MAX }));
    if (queue.size >= WAITING_MAX) throw new Error("too many orders are waiting for the root helper");
    const deadlineMs = performance.now() + WAIT_MS_MAX;
    const reply = await queue.add(async () => {
      if (performance.now() > deadlineMs) throw new Error("the order waited too long for the root helper");
      return deliver(socket, order);
    });
    if (reply === "") throw new Error("the root helper ended without an answer");
    const answer = JSON.parse(reply) as PrivilegedAnswer;
    if (answer.error !== undefined) throw new Error(answer.error);
    return answer;
  };
}

/** Signals fence workloads, and starts race a lease, so neither waits for other orders. Nor do databases wait for hundreds of instances. */
function queueOf(order: PrivilegedOrder): "signals" | "starts" | "storage" | "instances" | "others" {
  if (order.do === "signal") return "signals";
  if (order.do === "start" || order.do === "tap" || order.do === "fence") return "starts";
  if (order.do === "lvm" || order.do === "volume" || order.do === "weigh") return "storage";
  return order.unit.startsWith("instance-") ? "instances" : "others";
}

/** Sends an order at once. The caller reads the reply, which for an installation streams until its end. */
export function sendPrivileged(order: InstallOrder | PrivilegedOrder, socket = SOCKET): Socket {
  const connection = connect(socket);
  connection.write(`${JSON.stringify(order)}\n`);
  return connection;
}

async function deliver(socket: string, order: PrivilegedOrder): Promise<string> {
  const deadlineMs = performance.now() + RETRYING_MS_MAX;
  for (;;) {
    const connection = sendPrivileged(order, socket);
    connection.setTimeout(ANSWER_MS_MAX, () =>
      connection.destroy(new Error("the root helper does not answer")),
    );
    try {
      return await text(connection);
    } catch (error) {
      if (!NOT_DELIVERED.has(errorCode(error)) || performance.now() > deadlineMs) throw error;
    }
    await sleep(RETRY_MS);
  }
}
