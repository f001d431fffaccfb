import { connect, type Socket } from "node:net";

import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import type { PortReport, Routing } from "#shared/databases/proxy/control-messages.ts";

import { LineSplitter, REPORT_EVERY_MS } from "./control-socket.ts";
import { keyOf, type ProxyPorts } from "./proxy-ports.ts";

// A proxy that has handed its ports over drains: it keeps its connections, and gets their routes from the serving proxy
// over this socket, as lines of JSON. The two may be of different versions.

export const DRAIN_SOCKET = "drain.sock";
/** How long a replaced proxy keeps its connections. */
const DRAIN_MS_MAX = 24 * 3_600_000;
/** Beyond this many replaced proxies, the oldest closes its connections. */
export const DRAINING_PROXIES_MAX = 4;
/**
 * Time for closed connections to deliver what the proxy has already received. It is short, because systemd restarts a
 * successor that has crashed only after its parent has exited.
 */
const FLUSH = { msMax: 1000, checkEveryMs: 20 };
const IDLE_CHECK_MS = 1000;
const NO_ROUTES: Routing = { routes: [] };

interface DrainReport {
  /** The host's uptime when the proxy was replaced. */
  readonly sinceMs: number;
  readonly ports: readonly PortReport[];
}

/** Follows the serving proxy's routes, and exits after the last connection or at the deadline. */
export function drain(ports: ProxyPorts): void {
  const sinceMs = uptimeMs();
  let link: Socket;
  let isEnding = false;
  let wasIdle = false;
  const route = (routing: Routing): void => {
    if (isEnding) return;
    ports.route(routing);
    isEnding = routing.routes.length === 0;
    if (!isEnding) return;
    setInterval(() => ports.isIdle && process.exit(0), FLUSH.checkEveryMs);
    setTimeout(() => process.exit(0), FLUSH.msMax);
  };
  const report = (): void => {
    if (!link.writableNeedDrain)
      link.write(`${JSON.stringify({ sinceMs, ports: ports.reports } satisfies DrainReport)}\n`);
  };
  const follow = (): void => {
    const lines = new LineSplitter((line) => route(JSON.parse(line) as Routing));
    link = connect(DRAIN_SOCKET).on("data", (bytes) => lines.push(bytes));
    // A proxy that hands over closes the link once its successor listens. Without one, the routes would go stale.
    let next = (): void => route(NO_ROUTES);
    link.once("connect", () => (next = follow));
    link.on("error", () => {}).once("close", () => next());
    report();
  };
  ports.listen(() => []);
  follow();
  setTimeout(() => route(NO_ROUTES), DRAIN_MS_MAX);
  setInterval(report, REPORT_EVERY_MS);
  setInterval(() => {
    if (wasIdle) process.exit(0);
    wasIdle = ports.isIdle;
  }, IDLE_CHECK_MS);
}

const COUNTERS = ["taken", "refused", "sent", "got"] as const;
type Counts = Record<(typeof COUNTERS)[number], number>;

interface Draining {
  report: DrainReport | null;
  /** The line that the proxy was last sent. */
  sent: string;
}

/** The serving proxy's links to those that it replaced. */
export class DrainingProxies {
  readonly #links = new Map<Socket, Draining>();
  /** What the replaced proxies have counted while they were linked to this one, by port. */
  readonly #counts = new Map<string, Counts>();
  #routing: Routing | null = null;

  accept(socket: Socket): void {
    const draining: Draining = { report: null, sent: "" };
    this.#links.set(socket, draining);
    const lines = new LineSplitter((line) => {
      const report = JSON.parse(line) as DrainReport;
      this.#count(draining.report?.ports ?? [], report.ports);
      draining.report = report;
      this.#send();
    });
    socket.on("data", (bytes) => lines.push(bytes)).on("drain", () => this.#send());
    socket.on("error", () => {}).once("close", () => this.#links.delete(socket));
  }

  route(routing: Routing): void {
    this.#routing = routing;
    this.#send();
  }

  /** Adds the replaced proxies' connections and traffic to a port's report. */
  addTo(own: PortReport): PortReport {
    const key = keyOf(own);
    const total = { ...own };
    for (const counter of COUNTERS) total[counter] += this.#counts.get(key)?.[counter] ?? 0;
    for (const { report } of this.#links.values())
      total.open += report?.ports.find((port) => keyOf(port) === key)?.open ?? 0;
    return total;
  }

  close(): void {
    for (const socket of this.#links.keys()) socket.destroy();
  }

  #count(before: readonly PortReport[], after: readonly PortReport[]): void {
    for (const port of after) {
      const key = keyOf(port);
      const former = before.find((one) => keyOf(one) === key) ?? port;
      const counts = this.#counts.get(key) ?? { taken: 0, refused: 0, sent: 0, got: 0 };
      for (const counter of COUNTERS) counts[counter] += Math.max(0, port[counter] - former[counter]);
      this.#counts.set(key, counts);
    }
  }

  #send(): void {
    if (this.#routing === null) return;
    const newestFirst = [...this.#links]
      .filter(([, { report }]) => report !== null)
      .toSorted(([, a], [, b]) => (b.report?.sinceMs ?? 0) - (a.report?.sinceMs ?? 0));
    for (const [at, [socket, draining]] of newestFirst.entries()) {
      const line = `${JSON.stringify(at < DRAINING_PROXIES_MAX ? this.#routing : NO_ROUTES)}\n`;
      if (line === draining.sent || socket.writableNeedDrain) continue;
      draining.sent = line;
      socket.write(line);
    }
  }
}
