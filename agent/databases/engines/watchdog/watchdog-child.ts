// oxlint-disable-next-line no-restricted-imports -- writes to the log without blocking
import { write } from "node:fs";
// oxlint-disable-next-line no-restricted-imports -- the watchdog's files are private
import { constants, readFile, rm, stat, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { getPriority, setPriority } from "node:os";
import { resolve } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import type { Lease } from "#agent/databases/engines/engine-interface.ts";
import { LeaseEnforcer } from "#agent/databases/engines/redis/lease-enforcer.ts";
import { writeLeaseFile } from "#agent/databases/engines/tarantool/lease-file.ts";
import { LEASE_NICENESS, prioritizeOwnSession } from "#agent/host/supervision/scheduling-priority.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { isOlder } from "#shared/lib/compare-versions.ts";
import { ENGINE_FENCE_MS, ENGINE_LEASE_MS, ENGINE_RESTART_GRACE_MS } from "#shared/lib/limits.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { FailsafeServer } from "./failsafe-server.ts";
import {
  QUORUM_CHECK,
  WATCHDOG_SOCKET,
  type DelegateRequest,
  type LeaseRecipient,
  type RedisRequest,
  type WatchdogRequest,
  type WatchdogResponse,
} from "./messages.ts";
import { STANDBY, Standby } from "./standby.ts";

// The lease watchdog: one process per host, which outlives the agent. It stops the writes of each Redis whose lease
// expires, and renews the leases of all databases while their agents cannot. No fence waits for the disk, which may hang.

const isStandby = process.argv[2] === STANDBY;
const standby = new Standby();
const failsafe = new FailsafeServer({ extend: (...args) => void extend(...args), log: logger("") });
const enforcers = new Map<string, Promise<LeaseEnforcer>>();
/** The newest expiry for each lease file that is being written. */
const unsaved = new Map<string, number>();
let firstAgentVersion: string | undefined;

function ignore(): void {}

/** Returns a function that logs a message unless it repeats the previous one. */
function logger(prefix: string): (message: string) => void {
  let last = "";
  return (message) => {
    if (message !== last) write(2, `${new Date().toISOString()} ${prefix}${message}\n`, ignore);
    last = message;
  };
}

/** Continues with the lease that the previous watchdog recorded, which may have been a released version's script. */
async function createEnforcer({ leaseFile, target, type }: RedisRequest): Promise<LeaseEnforcer> {
  const enforcer = new LeaseEnforcer(target, logger(`port ${target.port}: `));
  if (type !== "watch") return enforcer;
  const untilMs = Number(
    await Promise.race([readFile(leaseFile, "utf8").catch(ignore), sleep(ENGINE_FENCE_MS)]),
  );
  // An expiry beyond the longest lease dates from before a reboot.
  if (untilMs > uptimeMs() && untilMs <= uptimeMs() + ENGINE_RESTART_GRACE_MS) enforcer.renew(untilMs);
  return enforcer;
}

/** Overwrites the file in place, because the disk may be full. Expiries that arrive during a write are coalesced. */
async function saveExpiry(file: string, untilMs: number): Promise<void> {
  if (isStandby) return;
  const isSaving = unsaved.has(file);
  unsaved.set(file, untilMs);
  if (isSaving) return;
  const options = { flag: constants.O_WRONLY | constants.O_CREAT, mode: 0o600 };
  await writeFile(file, `${String(Math.floor(untilMs)).padEnd(20)}\n`, options).catch(ignore);
  const newest = unsaved.get(file) ?? untilMs;
  unsaved.delete(file);
  if (newest !== untilMs) void saveExpiry(file, newest);
}

/** Returns whether the call succeeded and Redis can be fenced. */
async function enforce(request: RedisRequest): Promise<boolean> {
  const { leaseFile } = request;
  const known = enforcers.get(leaseFile) ?? createEnforcer(request);
  enforcers.set(leaseFile, known);
  const enforcer = await known;
  enforcer.target = { ...enforcer.target, ...request.target };
  try {
    if (request.type === "release") void saveExpiry(leaseFile, 0);
    if (request.type === "renew") {
      enforcer.renew(request.untilMs);
      void saveExpiry(leaseFile, request.untilMs);
    } else await enforcer[request.type]();
    return enforcer.isConnected;
  } catch {
    return false;
  }
}

async function extend(recipient: LeaseRecipient, lease: Lease, isUnattended: boolean): Promise<void> {
  if (recipient.engine === "tarantool") return writeLeaseFile(recipient.workDir, lease).catch(ignore);
  const { leaseFile } = recipient;
  const enforcer = await enforcers.get(leaseFile);
  if (enforcer?.extend(lease, isUnattended) !== true) return;
  void saveExpiry(leaseFile, lease.untilMs);
  if (isUnattended)
    standby.renew({ type: "renew", untilMs: lease.untilMs, leaseFile, target: enforcer.target });
}

/** Responds only once the watchdog can no longer lift a fence, because the agent may be about to set one. */
async function delegate(request: DelegateRequest, send: (response: WatchdogResponse) => void) {
  const leases = failsafe.delegate(request, () => send({ id: QUORUM_CHECK, isReady: true }));
  if (request.recipient.engine === "tarantool") return leases;
  const { leaseFile } = request.recipient;
  const enforcer = await enforcers.get(leaseFile);
  if (enforcer !== undefined) standby.release({ leaseFile, target: enforcer.target });
  await enforcer?.stopReopening();
  return leases;
}

async function handle(line: string, send: (response: WatchdogResponse) => void): Promise<void> {
  const request = JSON.parse(line) as WatchdogRequest;
  let response: WatchdogResponse = { id: request.id, isReady: true };
  if (request.type === "delegate") response = { ...response, leases: await delegate(request, send) };
  else if (request.type === "confirmQuorum") failsafe.confirmQuorum(request.node);
  else response = { ...response, isReady: await enforce(request) };
  if (isOutdated(request.version)) await exitIfSafeFor(ENGINE_LEASE_MS - 2 * ENGINE_FENCE_MS);
  send(response);
}

/**
 * Whether another version has been installed since this process started, so that a restart would run that one. An older
 * agent that was there first is itself about to be replaced.
 */
function isOutdated(agentVersion: string): boolean {
  firstAgentVersion ??= agentVersion;
  if (agentVersion === SOFTWARE_VERSION) return false;
  return agentVersion !== firstAgentVersion || isOlder(SOFTWARE_VERSION, agentVersion);
}

async function exitIfSafeFor(ms: number): Promise<void> {
  if ((await Promise.all(enforcers.values())).every(({ safeForMs }) => safeForMs >= ms)) process.exit(0);
}

try {
  await prioritizeOwnSession();
  setPriority(Math.min(LEASE_NICENESS, getPriority()));
} catch {
  // Raising the priority needs root or RLIMIT_NICE.
}

if (isStandby) {
  for await (const line of createInterface(process.stdin)) void enforce(JSON.parse(line) as RedisRequest);
  for (;;) await exitIfSafeFor(Infinity).then(() => sleep(ENGINE_FENCE_MS));
}

process.umask(0o077);
await rm(WATCHDOG_SOCKET, { force: true });
createServer((socket) => {
  const close = (): void => void socket.destroy();
  const send = (response: WatchdogResponse): void => {
    // Questions to a hung agent must not pile up.
    if (socket.writable && (response.id !== QUORUM_CHECK || socket.writableLength === 0))
      socket.write(`${JSON.stringify(response)}\n`);
  };
  createInterface(socket.on("error", close))
    .on("error", close)
    .on("line", (line) => void handle(line, send).catch(close));
}).listen(WATCHDOG_SOCKET);

// Once the directory is removed, no agent can reach or stop this process.
const socketPath = resolve(WATCHDOG_SOCKET);
const { ino } = await stat(socketPath);
do await sleep(ENGINE_LEASE_MS);
while ((await stat(socketPath).catch(() => null))?.ino === ino);
failsafe.close();
for (;;) await exitIfSafeFor(Infinity).then(() => sleep(ENGINE_FENCE_MS));
