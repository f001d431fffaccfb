import { once } from "node:events";
// oxlint-disable-next-line no-restricted-imports -- writes to the log without blocking
import { write } from "node:fs";
// oxlint-disable-next-line no-restricted-imports -- the watchdog's files are private
import { rm } from "node:fs/promises";
import { createServer, type Socket } from "node:net";
import { getPriority, setPriority } from "node:os";
import { resolve } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { createLeaseHandlers, type HandlerRequest } from "#agent/databases/engines/lease-handlers.ts";
import { identify } from "#agent/host/supervision/process-identity.ts";
import { LEASE_NICENESS, prioritizeOwnSession } from "#agent/host/supervision/scheduling-priority.ts";
import { ENGINE_FENCE_MS, ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import { isListening } from "./control-socket.ts";
import { FailsafeServer } from "./failsafe-server.ts";
import {
  DELEGATIONS_FILE,
  QUORUM_CHECK,
  RESTART_SIGNAL,
  WATCHDOG_SOCKET,
  type DelegateRequest,
  type LeaseRecipient,
  type WatchdogRequest,
  type WatchdogResponse,
} from "./messages.ts";
import type { LeaseHandler } from "./lease-handler-interface.ts";
import { ownerOf, StoredEntries } from "./stored-entries.ts";

// The lease watchdog: one process per host, which outlives the agent. It fences the databases that cannot fence
// themselves when their leases expire, and renews the leases of all databases while their agents cannot. After a
// restart, it resumes both from the files in its directory. No fence waits for the disk, which may hang.

type Send = (response: WatchdogResponse) => void;

const RESTART_POLL_MS = 20;
const PENDING = { isReady: false, isPending: true } as const;

const log = logger("");
const socketPath = resolve(WATCHDOG_SOCKET);
const failsafe = new FailsafeServer({
  extend: (recipient, ...args) =>
    void handlerOf(recipient)
      .extend(recipient, ...args)
      .catch(ignore),
  log,
});
const delegations = new StoredEntries<DelegateRequest>({ log }, DELEGATIONS_FILE);
const { handlers, call } = createLeaseHandlers(logger);
const enforcements = Object.values(handlers).flatMap(({ enforcement }) => enforcement ?? []);
const resumed = Promise.withResolvers<void>();

function ignore(): void {}

/** Returns a function that logs a message unless it repeats the previous one. */
function logger(prefix: string): (message: string) => void {
  let last = "";
  return (message) => {
    if (message !== last) write(2, `${new Date().toISOString()} ${prefix}${message}\n`, ignore);
    last = message;
  };
}

function handlerOf<Kind extends EngineKind>({ engine }: LeaseRecipient<Kind>): LeaseHandler<Kind> {
  return handlers[engine];
}

async function safeForMs(): Promise<number> {
  return Math.min(...(await Promise.all(enforcements.map((one) => one.safeForMs()))));
}

/** Whether the next watchdog would be in time for every fence. */
async function canRestart(): Promise<boolean> {
  return (await safeForMs()) >= ENGINE_LEASE_MS - 2 * ENGINE_FENCE_MS;
}

async function exitForRestart(): Promise<void> {
  await resumed.promise;
  while (!(await canRestart())) await sleep(RESTART_POLL_MS);
  process.exit(0);
}

/** Responds only once neither this watchdog nor the next can act on an earlier delegation. */
async function delegate(request: DelegateRequest, send: Send): Promise<Omit<WatchdogResponse, "id">> {
  await resumed.promise;
  const leases = failsafe.delegate(request, () => send({ id: QUORUM_CHECK, isReady: true }));
  const { node, recipient, delegation } = request;
  const followed = handlerOf(recipient).delegate(recipient, delegation);
  await Promise.all([followed, delegations.set(node, failsafe.resumableOf(node))]);
  return { isReady: true, leases };
}

async function respond(
  request: WatchdogRequest<HandlerRequest>,
  send: Send,
): Promise<Omit<WatchdogResponse, "id">> {
  if (request.type === "confirmQuorum") {
    failsafe.confirmQuorum(request.node);
    return { isReady: true };
  }
  if (request.type !== "delegate") return call(request);
  // Without a response, the agent would kill a watchdog that only waits for the disk.
  return Promise.race([delegate(request, send).catch(() => PENDING), sleep(ENGINE_FENCE_MS / 2, PENDING)]);
}

async function handle(line: string, send: Send): Promise<void> {
  const request = JSON.parse(line) as WatchdogRequest<HandlerRequest>;
  const response = await respond(request, send);
  if (isOutdated(request) && (await canRestart())) process.exit(0);
  send({ ...response, id: request.id });
}

/**
 * Whether another version has been installed since this process started, so that a restart would run that one. An agent
 * that was there first proves no such thing: exiting for it would repeat until the primaries' leases have expired.
 */
function isOutdated({ version, startTicks }: WatchdogRequest<HandlerRequest>): boolean {
  return version !== SOFTWARE_VERSION && Number(startTicks) > Number(identify(process.pid)?.startTicks);
}

function serve(socket: Socket): void {
  const close = (): void => void socket.destroy();
  const send: Send = (response) => {
    // Questions to a hung agent must not pile up.
    if (socket.writable && (response.id !== QUORUM_CHECK || socket.writableLength === 0))
      socket.write(`${JSON.stringify(response)}\n`);
  };
  createInterface(socket.on("error", close))
    .on("error", close)
    .on("line", (line) => void handle(line, send).catch(close));
}

async function resume(predecessor: string | null, owner: string): Promise<void> {
  const [requests] = await Promise.all([
    delegations.load(predecessor, owner),
    ...enforcements.map((one) => one.load(predecessor, owner)),
  ]);
  for (const { recipient, delegation } of requests) void handlerOf(recipient).delegate(recipient, delegation);
  await Promise.all(enforcements.map((one) => one.resume()));
  for (const request of requests) failsafe.delegate(request, null);
  resumed.resolve();
}

try {
  await prioritizeOwnSession();
  setPriority(Math.min(LEASE_NICENESS, getPriority()));
} catch {
  // Raising the priority needs root or RLIMIT_NICE.
}

// The agent sends a new term to only one watchdog.
if (await isListening(".")) {
  process.stderr.write("another lease watchdog is running in this directory\n");
  process.exit(1);
}

process.on(RESTART_SIGNAL, () => void exitForRestart());
process.umask(0o077);
const predecessor = await ownerOf(socketPath);
await rm(WATCHDOG_SOCKET, { force: true });
await once(createServer(serve).listen(WATCHDOG_SOCKET), "listening");
const owner = (await ownerOf(socketPath)) ?? "";
await resume(predecessor, owner);

// Once the directory is removed, no agent can reach or stop this process.
while ((await ownerOf(socketPath)) === owner) {
  await Promise.allSettled([delegations, ...enforcements].map((one) => one.repair()));
  await sleep(ENGINE_LEASE_MS);
}
for (const one of [failsafe, delegations, ...enforcements]) one.close();
while ((await safeForMs()) < Infinity) await sleep(ENGINE_FENCE_MS);
process.exit(0);
