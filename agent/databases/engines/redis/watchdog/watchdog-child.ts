// oxlint-disable-next-line no-restricted-imports -- writes to the log without blocking
import { write } from "node:fs";
// oxlint-disable-next-line no-restricted-imports -- the watchdog's files are private
import { constants, readFile, rm, stat, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { getPriority, setPriority } from "node:os";
import { resolve } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { LEASE_NICENESS, prioritizeOwnSession } from "#agent/host/supervision/scheduling-priority.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { ENGINE_FENCE_MS, ENGINE_LEASE_MS, ENGINE_RESTART_GRACE_MS } from "#shared/lib/limits.ts";
import { LeaseEnforcer } from "./lease-enforcer.ts";
import { WATCHDOG_SOCKET, type WatchdogRequest, type WatchdogResponse } from "./messages.ts";

// The lease watchdog: one process per host, which outlives the agent and stops the writes of each Redis whose lease
// expires. Its argument is the version of the agent that started it. No fence waits for the disk, which may hang.

const enforcers = new Map<string, Promise<LeaseEnforcer>>();
/** The newest expiry for each lease file that is being written. */
const unsaved = new Map<string, number>();

function ignore(): void {}

/** Continues with the lease that the previous watchdog recorded, which may have been a released version's script. */
async function createEnforcer({ leaseFile, target, type }: WatchdogRequest): Promise<LeaseEnforcer> {
  let last = "";
  const enforcer = new LeaseEnforcer(target, (message) => {
    if (message !== last)
      write(2, `${new Date().toISOString()} port ${enforcer.target.port}: ${message}\n`, ignore);
    last = message;
  });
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
  const isSaving = unsaved.has(file);
  unsaved.set(file, untilMs);
  if (isSaving) return;
  const options = { flag: constants.O_WRONLY | constants.O_CREAT, mode: 0o600 };
  await writeFile(file, `${String(Math.floor(untilMs)).padEnd(20)}\n`, options).catch(ignore);
  const newest = unsaved.get(file) ?? untilMs;
  unsaved.delete(file);
  if (newest !== untilMs) void saveExpiry(file, newest);
}

async function handle(line: string): Promise<WatchdogResponse> {
  const request = JSON.parse(line) as WatchdogRequest;
  const { id, leaseFile } = request;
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
    return { id, isReady: enforcer.isConnected };
  } catch {
    return { id, isReady: false };
  } finally {
    // After an upgrade, the agent restarts the watchdog from the installed version.
    if (request.version !== process.argv[2]) await exitIfSafeFor(ENGINE_LEASE_MS - 2 * ENGINE_FENCE_MS);
  }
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

process.umask(0o077);
await rm(WATCHDOG_SOCKET, { force: true });
createServer((socket) => {
  const close = (): void => void socket.destroy();
  createInterface(socket.on("error", close))
    .on("error", close)
    .on(
      "line",
      (line) => void handle(line).then((response) => socket.write(`${JSON.stringify(response)}\n`), close),
    );
}).listen(WATCHDOG_SOCKET);

// Once the directory is removed, no agent can reach or stop this process.
const socketPath = resolve(WATCHDOG_SOCKET);
const { ino } = await stat(socketPath);
for (;;) {
  await sleep(ENGINE_LEASE_MS);
  if ((await stat(socketPath).catch(() => null))?.ino !== ino) await exitIfSafeFor(Infinity);
}
