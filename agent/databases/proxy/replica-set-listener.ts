import { isDeepStrictEqual } from "node:util";
import { keepsTrust } from "#shared/databases/tls.ts";
import { createServer, isIPv6, type Server, type Socket } from "node:net";

import { READ_FILTERS } from "#shared/databases/engines/read-filters.ts";
import { implicitLogin, LoginRewriter } from "#shared/databases/proxy/login-rewriter.ts";
import type { ConfirmationConfig, PortReport, Route } from "#shared/databases/proxy/control-messages.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";

import { WriteConfirmer } from "./write-confirmer.ts";
import { ProxyConnection, type Upstream } from "./connection.ts";
import { PortScheduler } from "./port-scheduler.ts";
import type { ClientTls } from "./client-tls.ts";
import { isOpen } from "#shared/databases/proxy-user-variants.ts";

const RECONNECT_DELAY_MS = 200;
const REPORT_FAILURE_AFTER_MS = 15_000;
/** Key for a proxy port's errors about the primary. Its other errors are keyed by listen address. */
const PRIMARY_ERROR_KEY = "master";
const NO_CERTIFICATE =
  "this host has no certificate for TLS clients, because its API does not listen on https";
const NO_IPV6_ERRORS = ["EAFNOSUPPORT", "EADDRNOTAVAIL"];

interface Deps {
  /** Takes a connection slot and returns its release function, or null if the address is over its share. */
  readonly admit: (address: string) => (() => void) | null;
  /** Called when the proxy port's error status changes. */
  readonly onChange: () => void;
  readonly tls: ClientTls;
}

/** The proxy port of one replica set on this host. */
export class ReplicaSetPort {
  readonly #deps: Deps;
  readonly #servers = new Map<string, Server>();
  readonly #errors = new Map<string, string>();
  readonly #connections = new Set<ProxyConnection>();
  readonly #scheduler = new PortScheduler();
  #route: Route;
  #upstream: Upstream | null = null;
  #confirmer: WriteConfirmer | null = null;
  #retry: NodeJS.Timeout | undefined;
  /** Since when the write confirmer has been unable to reach the primary. Null if it is not failing. */
  #failingSinceMs: number | null = null;
  #accepted = 0;
  #refused = 0;
  /** Total bytes sent and received by the proxy port's closed connections. */
  #sent = 0;
  #received = 0;

  constructor(deps: Deps, route: Route) {
    this.#deps = deps;
    this.#route = route;
    this.#reroute();
  }

  get route(): Route {
    return this.#route;
  }

  /** The listening sockets, by address. */
  get servers(): ReadonlyMap<string, Server> {
    return this.#servers;
  }

  get report(): PortReport {
    const { replicaset, port } = this.#route;
    const open = [...this.#connections];
    const lacksCertificate = this.#route.tls !== undefined && !this.#deps.tls.hasCertificate;
    const errors = [...this.#errors.values(), ...(lacksCertificate ? [NO_CERTIFICATE] : [])];
    return {
      replicaset,
      port,
      trouble: errors.length === 0 ? null : errors.join("; "),
      open: open.length,
      taken: this.#accepted,
      refused: this.#refused,
      sent: open.reduce((sum, { sent }) => sum + sent, this.#sent),
      got: open.reduce((sum, { received }) => sum + received, this.#received),
    };
  }

  setRoute(route: Route): void {
    const before = this.#route;
    this.#route = route;
    const isSame = isDeepStrictEqual(bindingPartOf(before), bindingPartOf(route));
    if (!isSame || !keepsTrust(before.target?.tls, route.target?.tls)) return this.#reroute();
    this.#confirmer?.setPeers(route.peers);
    if (route.target !== null && !isDeepStrictEqual(before.target, route.target))
      this.#upstream &&= { ...this.#upstream, target: route.target };
  }

  /** Listens on exactly these addresses, closing any other listeners. Idempotent. */
  listen(addresses: readonly string[]): void {
    for (const [address, server] of this.#servers) {
      if (addresses.includes(address)) continue;
      server.close();
      this.#servers.delete(address);
    }
    for (const address of this.#errors.keys())
      if (address !== PRIMARY_ERROR_KEY && !addresses.includes(address)) this.#setError(address, null);
    for (const address of addresses) if (!this.#servers.has(address)) this.#open(address);
  }

  /** Accepts clients from a socket, which may be one that another proxy has opened. */
  adopt(address: string, server: Server): void {
    this.#servers.set(address, server);
    server.on("connection", (client) => this.#accept(client));
    server.on("error", (error) => {
      const code = errorCode(error) ?? String(error);
      if (!server.listening) {
        if (this.#servers.get(address) === server) this.#servers.delete(address);
        if (isIPv6(address) && NO_IPV6_ERRORS.includes(code)) return;
      }
      const cause = code === "EADDRINUSE" ? "the port is in use by another program" : code;
      this.#setError(address, `${hostInUrl(address)}:${this.#route.port}: ${cause}`);
    });
  }

  close(): void {
    this.listen([]);
    this.setRoute({ ...this.#route, target: null });
  }

  #reroute(): void {
    clearTimeout(this.#retry);
    // Disconnect clients first, so that their pending writes end with the connection and not with an error.
    this.#setUpstream(null);
    this.#confirmer?.close();
    this.#confirmer = null;
    const { target, safe, peers, readOnly } = this.#route;
    if (target === null || safe === null) {
      if (target !== null)
        this.#setUpstream({ target, confirmer: null, ...filtering(readOnly, () => this.#route.users) });
      return;
    }
    // Connect no write confirmer while the proxy port has no clients, so a primary need not serve every host.
    if (this.#connections.size === 0) {
      this.#failingSinceMs = null;
      this.#setError(PRIMARY_ERROR_KEY, null);
      return;
    }
    const confirmer = new WriteConfirmer(target, safe, {
      onReady: (user) => {
        this.#failingSinceMs = null;
        this.#setError(PRIMARY_ERROR_KEY, null);
        const filter = user && (() => new LoginRewriter({ ...user, users: this.#route.users }));
        this.#setUpstream({
          target: this.#route.target ?? target,
          confirmer,
          login: user && implicitLogin(user),
          filter,
        });
      },
      onLost: (reason) => {
        this.#setUpstream(null);
        this.#failingSinceMs ??= performance.now();
        // Brief failures to reach the primary are not reported, since a failover is probably in progress.
        if (performance.now() - this.#failingSinceMs > REPORT_FAILURE_AFTER_MS)
          this.#setError(
            PRIMARY_ERROR_KEY,
            `the proxy cannot query the primary to confirm that writes are replicated: ${reason}`,
          );
        this.#retry = setTimeout(() => this.#reroute(), RECONNECT_DELAY_MS);
      },
    });
    confirmer.setPeers(peers);
    this.#confirmer = confirmer;
  }

  #setUpstream(upstream: Upstream | null): void {
    this.#upstream = upstream;
    for (const connection of this.#connections) connection.setUpstream(upstream);
  }

  #open(address: string): void {
    const server = createServer();
    this.adopt(address, server);
    const { port } = this.#route;
    server.listen({ host: address, port, ipv6Only: isIPv6(address) }, () => this.#setError(address, null));
  }

  #setError(address: string, message: string | null): void {
    if ((this.#errors.get(address) ?? null) === message) return;
    if (message === null) this.#errors.delete(address);
    else this.#errors.set(address, message);
    this.#deps.onChange();
  }

  #accept(client: Socket): void {
    const source = client.remoteAddress ?? "";
    const release = this.#deps.admit(source);
    if (release === null) {
      this.#refused += 1;
      client.destroy();
      return;
    }
    this.#accepted += 1;
    client.allowHalfOpen = true;
    client.once("close", release);
    if (this.#route.tls === undefined) this.#serve(client, source);
    else
      this.#deps.tls.accept(client, {
        mode: () => this.#route.tls,
        schedule: (start) => this.#scheduler.open(source, { isTls: true }, start),
        serve: (plaintext) => this.#serve(plaintext, source),
      });
  }

  #serve(client: Socket, source: string): void {
    const onEnd = (hadServer: boolean): void => {
      this.#connections.delete(connection);
      this.#sent += connection.sent;
      this.#received += connection.received;
      if (!hadServer) this.#refused += 1;
    };
    const connection = new ProxyConnection(
      { scheduler: this.#scheduler, source, onEnd },
      client,
      this.#upstream,
    );
    this.#connections.add(connection);
    if (this.#confirmer === null && this.#route.safe !== null && this.#upstream === null) this.#reroute();
  }
}

/** The part of a route that open connections depend on. They outlast a change of replicas, logins, passwords or CAs. */
function bindingPartOf({
  peers: _peers,
  users: _users,
  withoutAgent: _alternatives,
  target,
  safe,
  readOnly,
  ...rest
}: Route): object {
  const withoutPassword = <T extends Pick<ConfirmationConfig, "login">>(part: T) => ({
    ...part,
    login: part.login && { name: part.login.name, isOpen: isOpen(part.login) },
  });
  return {
    ...rest,
    target: target && [target.host, target.port],
    safe: safe && withoutPassword(safe),
    readOnly: readOnly && withoutPassword(readOnly),
  };
}

function filtering(
  readOnly: Route["readOnly"],
  users: () => Route["users"],
): Pick<Upstream, "login" | "filter"> {
  if (readOnly === undefined) return { login: null, filter: null };
  const { protocol, login } = readOnly;
  const { loginRequest, create } = READ_FILTERS[protocol];
  return { login: login && loginRequest(login), filter: () => create(login, users()) };
}
