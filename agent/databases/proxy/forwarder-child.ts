import { readFileSync, rmSync, statSync } from "node:fs";
import { createServer, type Socket } from "node:net";
import { resolve } from "node:path";

import type { ProxyConfig, ProxyReport, Route } from "#shared/databases/proxy/control-messages.ts";
import { PROXY_CONNECTIONS_MAX, PROXY_SHARE_FACTOR } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import { rateLimitKeyOf } from "#shared/lib/rate-limit-key.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

import { CONTROL_SOCKET, LineSplitter, REPORT_EVERY_MS } from "./control-socket.ts";
import { PrimaryLocator } from "./primary-locator.ts";
import { ReplicaSetPort } from "./replica-set-listener.ts";
import { ClientTls } from "./client-tls.ts";

// The database proxy process. It relays traffic between clients and databases and survives agent restarts. The agent
// sends it routes over a control socket in its directory.

const BIND_RETRY_MS = 5000;
const ORPHAN_CHECK_INTERVAL_MS = 1000;
/** File descriptors reserved for uses other than connections, which take two each. */
const RESERVED_FDS = 100;

const ports = new Map<string, ReplicaSetPort>();
const tls = new ClientTls();
let config: ProxyConfig = { listen: [], routes: [] };
let agent: Socket | null = null;
/** Null while the agent provides the routes. */
let locator: PrimaryLocator | null = null;
let isDue = false;

const capacity = Math.min(PROXY_CONNECTIONS_MAX, Math.floor((filesMax() - RESERVED_FDS) / 2));
const slots = new FairShareLimiter(capacity, PROXY_SHARE_FACTOR);

/** Returns this process's soft limit on open files. See proc(5). */
function filesMax(): number {
  const [, soft] = /^Max open files\s+(\d+)/m.exec(readFileSync("/proc/self/limits", "utf8")) ?? [];
  return soft === undefined ? Infinity : Number(soft);
}

function admit(address: string): (() => void) | null {
  return slots.take(rateLimitKeyOf(address));
}

function report(): void {
  isDue = false;
  const message: ProxyReport = {
    version: SOFTWARE_VERSION,
    ports: [...ports.values()].map((port) => port.report),
  };
  agent?.write(`${JSON.stringify(message)}\n`);
}

function reportSoon(): void {
  if (isDue) return;
  isDue = true;
  setImmediate(report);
}

function applyConfig(next: ProxyConfig): void {
  config = next;
  locator?.close();
  locator = null;
  tls.use(next.identity);
  const routes = new Map(next.routes.map((route) => [keyOf(route), route]));
  for (const [key, port] of ports) {
    if (routes.has(key)) continue;
    port.close();
    ports.delete(key);
  }
  for (const [key, route] of routes) {
    const known = ports.get(key);
    if (known === undefined) ports.set(key, new ReplicaSetPort({ admit, onChange: reportSoon, tls }, route));
    else known.setRoute(route);
  }
  listen();
}

function keyOf({ replicaset, port }: Route): string {
  return `${replicaset} ${port}`;
}

function listen(): void {
  for (const port of ports.values()) port.listen(config.listen);
}

const control = createServer((socket) => {
  agent?.destroy();
  agent = socket;
  // Only the agent can reach this socket, so its messages are not validated. The schema library would take 4 MB.
  const lines = new LineSplitter((line) => applyConfig(JSON.parse(line) as ProxyConfig));
  socket.on("data", (bytes) => lines.push(bytes));
  socket.on("error", () => socket.destroy());
  socket.once("close", () => {
    if (agent === socket) agent = null;
  });
  report();
});
rmSync(CONTROL_SOCKET, { force: true });
control.listen(CONTROL_SOCKET);
const socketPath = resolve(CONTROL_SOCKET);
const socketNow = (): number | undefined => statSync(socketPath, { throwIfNoEntry: false })?.ino;
const ownSocket = socketNow();

setInterval(() => {
  if (agent !== null) report();
}, REPORT_EVERY_MS);
setInterval(() => {
  if (agent !== null) listen();
}, BIND_RETRY_MS);
setInterval(() => {
  if (agent !== null) return;
  // The proxy's directory was removed or moved, so no agent can reconnect.
  if (socketNow() !== ownSocket) process.exit(0);
  locator ??= new PrimaryLocator(config, (route, isKnown) => {
    const port = ports.get(keyOf(route));
    port?.setRoute(route);
    port?.listen(isKnown ? config.listen : []);
  });
  locator.poll();
}, ORPHAN_CHECK_INTERVAL_MS);
