import { once } from "node:events";
import { renameSync, rmSync, statSync } from "node:fs";
import { createServer, type Server, type Socket } from "node:net";
import { resolve } from "node:path";

import type {
  ProxyConfig,
  ProxyReport,
  ProxyRequest,
  Successor,
} from "#shared/databases/proxy/control-messages.ts";
import { KnownPrimaries } from "#shared/databases/proxy/known-primaries.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

import { CONTROL_SOCKET, LineSplitter, REPORT_EVERY_MS } from "./control-socket.ts";
import { drain, DRAIN_SOCKET, DrainingProxies } from "./draining.ts";
import { handOver } from "./handover.ts";
import { PrimaryLocator } from "./primary-locator.ts";
import type { ProxyPorts } from "./proxy-ports.ts";
import { RouteStore, type ProxyState } from "./stored-routes.ts";

const POLL_EVERY_MS = 1000;
const BIND_RETRY_MS = 5000;

/** The proxy process that owns the host's listening sockets and talks to the agent, until it hands both over. */
export class ServingProxy {
  readonly #ports: ProxyPorts;
  readonly #build: string;
  readonly #store = new RouteStore();
  readonly #draining = new DrainingProxies();
  readonly #locator = new PrimaryLocator((node, term) => this.#locate(node, term));
  readonly #socketPath = resolve(CONTROL_SOCKET);
  #config: ProxyConfig = { listen: [], routes: [], key: null, hasQuorum: false };
  #known = new KnownPrimaries([], [], 0);
  #servers: readonly Server[] = [];
  #socketInode: number | undefined;
  #timers: readonly NodeJS.Timeout[] = [];
  #agent: Socket | null = null;
  #isReportDue = false;
  #isHandingOver = false;
  #handoverFailure: string | null = null;
  #sendToSuccessor: ((state: ProxyState) => void) | null = null;

  constructor(ports: ProxyPorts, build: string) {
    this.#ports = ports;
    this.#build = build;
  }

  get #state(): ProxyState {
    return { config: this.#config, primaries: this.#known.primaries };
  }

  /** Continues from an earlier proxy's state, unless an agent has connected. New ports do not listen yet. */
  restore({ config, primaries }: ProxyState): void {
    if (this.#agent !== null) return;
    this.#config = config;
    this.#known = new KnownPrimaries(config.routes, primaries, performance.now());
    this.#route();
  }

  async serve(): Promise<void> {
    this.#ports.onChange = () => this.#reportSoon();
    await this.#bindSockets();
    this.#timers = [
      setInterval(() => this.#report(), REPORT_EVERY_MS),
      setInterval(() => this.#tick(), POLL_EVERY_MS),
      setInterval(() => this.#listen(), BIND_RETRY_MS),
    ];
    this.#listen();
    this.#poll();
  }

  async #bindSockets(): Promise<void> {
    for (const server of this.#servers) server.close();
    this.#servers = [
      await listenAt(DRAIN_SOCKET, (socket) => this.#draining.accept(socket)),
      await listenAt(CONTROL_SOCKET, (socket) => this.#acceptAgent(socket)),
    ];
    this.#socketInode = statSync(CONTROL_SOCKET).ino;
  }

  #ownsSocket(): boolean {
    return statSync(this.#socketPath, { throwIfNoEntry: false })?.ino === this.#socketInode;
  }

  #acceptAgent(socket: Socket): void {
    this.#agent?.destroy();
    this.#agent = socket;
    // Only the agent can reach this socket, so its messages are not validated. The schema library would take 4 MB.
    const lines = new LineSplitter((line) => this.#handle(JSON.parse(line) as ProxyRequest));
    socket.on("data", (bytes) => lines.push(bytes));
    socket.on("error", () => socket.destroy());
    socket.once("close", () => {
      if (this.#agent !== socket) return;
      this.#agent = null;
      this.#known.loseAgent(performance.now());
    });
    this.#report();
  }

  #handle(request: ProxyRequest): void {
    if ("successor" in request) return void this.#handOver(request.successor);
    this.#config = request;
    this.#known.configure(request, performance.now());
    this.#applyChange();
  }

  #locate(node: string, term: number): void {
    if (this.#known.locate(node, term, performance.now())) this.#applyChange();
  }

  #applyChange(): void {
    this.#store.save(this.#state);
    this.#sendToSuccessor?.(this.#state);
    this.#route();
    this.#listen();
  }

  #tick(): void {
    // The proxy's directory was removed or moved, so no agent can reconnect.
    if (this.#agent === null && !this.#isHandingOver && !this.#ownsSocket()) process.exit(0);
    this.#store.flush();
    this.#poll();
  }

  #poll(): void {
    const replicas = this.#known.poll(performance.now());
    this.#locator.ask(replicas, this.#config.key);
    if (replicas.length > 0) this.#route();
  }

  #route(): void {
    const { identity } = this.#config;
    const routing = { routes: this.#known.routes, ...(identity && { identity }) };
    this.#ports.route(routing);
    this.#draining.route(routing);
  }

  /** Also retries the addresses that were in use. */
  #listen(): void {
    const nowMs = performance.now();
    const { listen, private: narrow } = this.#config;
    const privatePorts = new Set(narrow?.ports);
    this.#ports.listen((route) => {
      if (this.#known.isOutdated(route, nowMs)) return [];
      return narrow !== undefined && privatePorts.has(route.port) ? narrow.listen : listen;
    });
  }

  #reportSoon(): void {
    if (this.#isReportDue) return;
    this.#isReportDue = true;
    setImmediate(() => this.#report());
  }

  #report(): void {
    this.#isReportDue = false;
    if (this.#agent === null) return;
    const report: ProxyReport = {
      version: SOFTWARE_VERSION,
      process: { pid: process.pid, build: this.#build, handoverFailure: this.#handoverFailure },
      ports: this.#ports.reports.map((own) => this.#draining.addTo(own)),
    };
    this.#agent.write(`${JSON.stringify(report)}\n`);
  }

  async #handOver(successor: Successor): Promise<void> {
    if (this.#isHandingOver) return;
    this.#isHandingOver = true;
    try {
      await handOver(successor, this.#ports, (send) => {
        (this.#sendToSuccessor = send)(this.#state);
        return { [Symbol.dispose]: () => (this.#sendToSuccessor = null) };
      });
    } catch (error) {
      // The next periodic report has the agent ask again.
      this.#handoverFailure = errorMessage(error);
      if (!this.#ownsSocket()) await this.#bindSockets();
      this.#isHandingOver = false;
      return;
    }
    for (const timer of this.#timers) clearInterval(timer);
    for (const server of this.#servers) server.close();
    this.#locator.ask([], null);
    this.#agent?.destroy();
    this.#draining.close();
    drain(this.#ports);
  }
}

/** Replaces a socket atomically. Closing the server later removes only the temporary name, not a successor's socket. */
async function listenAt(path: string, onConnection: (socket: Socket) => void): Promise<Server> {
  const temporary = `${path}.new`;
  rmSync(temporary, { force: true });
  const server = createServer(onConnection).listen(temporary);
  await once(server, "listening");
  renameSync(temporary, path);
  return server;
}
