import { rm } from "node:fs/promises";
import { connect } from "node:net";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { isDeepStrictEqual } from "node:util";

import { Value } from "typebox/value";

import { Debouncer } from "#agent/lib/clock/debounce.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { LocalPorts } from "#agent/ports/database-proxy.ts";
import type { DatagramKey } from "#agent/ports/database-logins.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Liveness, Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { readOutputTail } from "#agent/host/supervision/output-log.ts";
import { livePidIn } from "#agent/host/supervision/pid-file.ts";
import type { Privileged } from "#agent/host/supervision/root-helper-client.ts";
import { Supervisor } from "#agent/host/supervision/supervisor.ts";
import {
  ProxyReport,
  type ProxyConfig,
  type ProxyRequest,
  type PortReport,
  type Route,
} from "#shared/databases/proxy/control-messages.ts";
import { privateAddressesOf, privatePortsOf } from "#shared/databases/proxy/private-ports.ts";
import { routesOf } from "#shared/databases/proxy/routing-table.ts";
import type { ClosedPort } from "#shared/model/unavailable-database-port.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import type { Topic } from "#shared/registry/tables.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { CLOSED_PORTS_MAX } from "#shared/lib/limits.ts";

import { CONTROL_SOCKET, LineSplitter } from "./control-socket.ts";
import { buildOf, PROXY_NODE } from "./proxy-build.ts";
import { ROUTES_FILE } from "./stored-routes.ts";

const PROXY_SCRIPT = fileURLToPath(new URL("./forwarder-child.ts", import.meta.url));
const COMMAND = [...PROXY_NODE, PROXY_SCRIPT] as const;
/** Registry topics that the proxy's routes depend on: rules level, replica sets, their primaries and hosts. */
const TOPICS: readonly Topic[] = ["cluster", "configVersions", "masters", "members"];
const MEMBERSHIP_DEBOUNCE_MS = 500;
const RECONNECT_DELAY_MS = 50;
const BARRIER_TIMEOUT_MS = 2500;
const STOP_TIMEOUT_MS = 2000;
const GONE: readonly Liveness[] = ["dead", "left"];
const START_MS_MAX = 20_000;
const OUTPUT_CHARS_MAX = 500;
const NO_PROCESS = "the proxy process is not responding; see the agent's log";
const SWITCHED_OFF = "the proxy is disabled because database.port_listen is empty on this host";

interface Deps {
  readonly registry: Pick<Registry, "state" | "status" | "watch" | "readBarrier">;
  readonly membership: Pick<Membership, "view" | "onChange">;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly openLogins: DecryptLogins;
  readonly datagramKey: DatagramKey;
  /** The root helper's client, through which the proxy becomes a systemd unit. */
  readonly privileged?: Privileged | null;
}

interface Options {
  readonly directory: string;
  /** IP addresses to listen on. An empty list disables the proxy on this host. */
  readonly listen: readonly string[];
  /** Whether `listen` is the setting's default, which private ports narrow. */
  readonly isPortListenDefault?: boolean;
  /** Whether the proxy process stops with the agent. */
  readonly endWithAgent: boolean;
}

/**
 * Exposes each replica set's port on this host and routes its connections to the primary. Traffic passes through a
 * separate process, which the agent starts, reattaches to after a restart, and keeps updated with routes.
 */
export class ProxyManager implements LocalPorts, AsyncDisposable {
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #supervisor: Supervisor;
  readonly #stack = new AsyncDisposableStack();
  readonly #stop = new AbortController();
  readonly #debouncer: Debouncer;
  /** The database proxy's configuration. Null until the routes are first computed. */
  #config: ProxyConfig | null = null;
  #identity: ProxyConfig["identity"];
  /** Null while the proxy process is disconnected. */
  #send: ((request: ProxyRequest) => void) | null = null;
  /** Serializes starts and stops of the proxy process. */
  #lifecycleQueue: Promise<void> = Promise.resolve();
  #link: { readonly controller: AbortController; readonly done: Promise<void> } | null = null;
  /** The build of the proxy that was installed when the agent started. */
  #build = "";
  /** Whether the supervisor must adopt the proxy's successor before the next connection. */
  #isAdoptionDue = false;
  #reported: ProxyReport["process"] | undefined;
  #ports: readonly PortReport[] = [];
  #closed: readonly ClosedPort[] = [];
  readonly #listeners = new Set<() => void>();

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.#supervisor = this.#stack.use(new Supervisor(deps));
    this.#debouncer = this.#stack.use(new Debouncer(deps, () => this.#updateRoutes()));
  }

  /** Port status as last reported by the proxy process. */
  get ports(): readonly PortReport[] {
    return this.#ports;
  }

  get closed(): readonly ClosedPort[] {
    return this.#closed;
  }

  onChange(listener: () => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }

  /** The proxy keeps its routes from before an agent restart until the local registry has caught up or failed to. */
  start(): void {
    this.#build = buildOf(PROXY_SCRIPT);
    this.#lifecycleQueue = this.#begin();
  }

  /** Sets the certificate that TLS clients are served. */
  secure(identity: NonNullable<ProxyConfig["identity"]>): void {
    this.#identity = identity;
    if (this.#config !== null) this.#updateRoutes();
  }

  /** Applies changed options. */
  refresh(): void {
    if (this.#config === null) return;
    this.#setClosedPorts([]);
    this.#updateRoutes();
  }

  /** Returns the process that serves the ports. A successor is named before it serves, so the proxy must confirm it. */
  async pid(): Promise<number | null> {
    const named = await livePidIn(this.#options.directory);
    return named === (this.#reported?.pid ?? named) ? named : null;
  }

  /** Has the proxy hand its ports to a new process, and keep its connections. */
  renew(): void {
    this.#send?.({ successor: { command: COMMAND, build: this.#build } });
  }

  /** Proxied connections outlive the agent unless `endWithAgent` is set. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort();
    await this.#lifecycleQueue;
    await this.#unlink();
    if (this.#options.endWithAgent) await this.#stopProcess();
    await this.#stack.disposeAsync();
  }

  async #begin(): Promise<void> {
    const { registry, membership, datagramKey } = this.#deps;
    await registry.readBarrier({ timeoutMs: BARRIER_TIMEOUT_MS }).catch(() => undefined);
    if (this.#stop.signal.aborted) return;
    this.#stack.use(registry.watch(TOPICS, () => this.#debouncer.schedule()));
    this.#stack.use(datagramKey.onChange(() => this.#debouncer.schedule()));
    this.#stack.use(membership.onChange(() => this.#debouncer.schedule(MEMBERSHIP_DEBOUNCE_MS)));
    this.#updateRoutes();
  }

  #updateRoutes(): void {
    const { listen } = this.#options;
    const routes = this.#routes();
    const identity = routes.some(({ tls }) => tls !== undefined) ? this.#identity : undefined;
    const key = this.#deps.datagramKey.current();
    const { quorum: hasQuorum } = this.#deps.registry.status();
    const config = {
      listen,
      ...this.#privatePorts(),
      key,
      hasQuorum,
      routes: listen.length === 0 ? [] : routes,
      ...(identity && { identity }),
    };
    if (listen.length === 0) this.#setClosedPorts(routes.map(({ port }) => ({ port, reason: SWITCHED_OFF })));
    if (this.#config !== null && JSON.stringify(config) === JSON.stringify(this.#config)) return;
    this.#config = config;
    this.#send?.(config);
    this.#lifecycleQueue = this.#lifecycleQueue
      .then(() => this.#reconcileProcess(config))
      .catch((err: unknown) => this.#deps.log.warn({ err }, "failed to release the replica set ports"));
  }

  #privatePorts(): Pick<ProxyConfig, "private"> {
    const { registry, self } = this.#deps;
    const ports = privatePortsOf(registry.state);
    if (this.#options.isPortListenDefault !== true || ports.length === 0) return {};
    const address = registry.state.members.get(self)?.addr ?? "127.0.0.1";
    return { private: { ports, listen: privateAddressesOf(this.#options.listen, address) } };
  }

  #routes(): readonly Route[] {
    const { registry, membership, self, openLogins, log } = this.#deps;
    return routesOf(registry.state, {
      self,
      // Treat unknown hosts as alive, so that reads from them continue after an agent restart.
      isAlive: (peer) => !GONE.includes(membership.view(peer).liveness),
      openLogins: (node) => {
        try {
          return openLogins(node);
        } catch (err) {
          log.warn(
            { err, node: node.uuid },
            "cannot decrypt the login needed to confirm a database's writes",
          );
          return null;
        }
      },
    });
  }

  async #reconcileProcess({ routes }: ProxyConfig): Promise<void> {
    if (this.#stop.signal.aborted) return;
    if (routes.length === 0) {
      await this.#unlink();
      await this.#stopProcess();
      this.#updatePorts([]);
    } else if (this.#link === null) {
      this.#startProcess();
      const controller = new AbortController();
      this.#link = { controller, done: this.#maintainLink(controller.signal) };
    }
  }

  #startProcess(): void {
    const { directory: workDir } = this.#options;
    this.#supervisor.run({ command: COMMAND, workDir, service: "proxy" });
  }

  async #stopProcess(): Promise<void> {
    await this.#supervisor.end(this.#options.directory, { timeoutMs: STOP_TIMEOUT_MS });
    await rm(join(this.#options.directory, ROUTES_FILE), { force: true });
  }

  async #unlink(): Promise<void> {
    this.#link?.controller.abort();
    await this.#link?.done;
    this.#link = null;
  }

  async #maintainLink(signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#deps;
    let fromMs = clock.monotonicMs();
    let isReported = false;
    while (!signal.aborted) {
      const failure = await this.#runControlSession(signal);
      if (this.#isAdoptionDue && !signal.aborted) await this.#adoptSuccessor();
      if (failure === null) [fromMs, isReported] = [clock.monotonicMs(), false];
      else if (!isReported && clock.monotonicMs() - fromMs > START_MS_MAX) {
        isReported = true;
        const output = (await readOutputTail(this.#options.directory)).trim().slice(-OUTPUT_CHARS_MAX);
        log.error(
          { err: failure, said: output },
          "cannot open the replica set ports: the proxy process is unresponsive",
        );
        const routes = this.#config?.routes ?? [];
        this.#setClosedPorts(routes.map(({ port }) => ({ port, reason: NO_PROCESS })));
      }
      await clock.sleep(RECONNECT_DELAY_MS, signal).catch(() => undefined);
    }
  }

  /** Connects to the proxy's control socket. Resolves with null on close, or with the error if connecting failed. */
  #runControlSession(signal: AbortSignal): Promise<Error | null> {
    return new Promise((resolve) => {
      let failure: Error | null = null;
      const socket = connect(join(this.#options.directory, CONTROL_SOCKET));
      const disconnect = (): void => void socket.destroy();
      signal.addEventListener("abort", disconnect, { once: true });
      const lines = new LineSplitter((line) => this.#handleReport(line, disconnect));
      socket.on("data", (bytes) => lines.push(bytes));
      socket.on("error", (error) => {
        if (this.#send === null) failure = error;
        disconnect();
      });
      socket.once("connect", () => {
        this.#send = (request) => void socket.write(`${JSON.stringify(request)}\n`);
        if (this.#config !== null) this.#send(this.#config);
      });
      socket.once("close", () => {
        signal.removeEventListener("abort", disconnect);
        this.#send = null;
        resolve(failure);
      });
    });
  }

  #handleReport(line: string, disconnect: () => void): void {
    const { registry, log } = this.#deps;
    const report: unknown = JSON.parse(line);
    if (!Value.Check(ProxyReport, report)) return;
    const [former, { pid, build, handoverFailure }] = [this.#reported, report.process];
    this.#reported = report.process;
    if (pid !== former?.pid && pid !== (this.#supervisor.pidOf(this.#options.directory) ?? pid)) {
      this.#isAdoptionDue = true;
      return disconnect();
    }
    this.#updatePorts(report.ports);
    // The registry has no event for a change of its quorum.
    if (this.#config?.hasQuorum !== registry.status().quorum) this.#debouncer.schedule();
    if (build === this.#build) return;
    if (handoverFailure !== null && handoverFailure !== former?.handoverFailure)
      log.warn(
        { build, cause: handoverFailure },
        "an outdated proxy process keeps serving, because its handover failed",
      );
    // Adoption rewrites the pid file, and could undo the successor's entry. The next report repeats this.
    if (this.#supervisor.pidOf(this.#options.directory) === null) return;
    this.renew();
  }

  async #adoptSuccessor(): Promise<void> {
    this.#isAdoptionDue = false;
    await this.#supervisor.release(this.#options.directory);
    this.#startProcess();
  }

  #updatePorts(ports: readonly PortReport[]): void {
    const { log } = this.#deps;
    this.#ports = ports;
    if (this.#options.listen.length === 0) return;
    const former = new Map(this.#closed.map(({ port, reason }) => [port, reason]));
    const closed = ports.flatMap(({ port, trouble: reason }) => (reason === null ? [] : [{ port, reason }]));
    for (const { port, reason } of closed) {
      if (former.get(port) !== reason)
        log.warn({ port, cause: reason }, "applications cannot reach a replica set at its port on this host");
      former.delete(port);
    }
    for (const port of former.keys()) log.info({ port }, "replica set port is no longer closed");
    this.#setClosedPorts(closed);
  }

  #setClosedPorts(closed: readonly ClosedPort[]): void {
    const reported = closed.slice(0, CLOSED_PORTS_MAX);
    if (isDeepStrictEqual(reported, this.#closed)) return;
    this.#closed = reported;
    for (const listener of this.#listeners) listener();
  }
}
