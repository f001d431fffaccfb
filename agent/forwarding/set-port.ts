import { isDeepStrictEqual } from "node:util";
import { createServer, isIPv6, type Server, type Socket } from "node:net";

import { IprotoFilter } from "#shared/forwarding/iproto-filter.ts";
import { implicitLogin, LoginRewriter } from "#shared/forwarding/login-rewriter.ts";
import type { PortReport, Route } from "#shared/forwarding/messages.ts";
import { RespFilter } from "#shared/forwarding/resp-filter.ts";
import { errorCode } from "#shared/lib/error-code.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";

import { Confirmer } from "./confirmer.ts";
import { Passage, type Lead } from "./passage.ts";

/** Delay before reconnecting the write confirmer to the primary. */
const RETRY_MS = 200;
/** How long write confirmation must keep failing before the failure is reported. */
const UNHEARD_MS = 15_000;
/** Key for errors about the primary. All other errors are keyed by listen address. */
const MASTER = "master";
const ABSENT = ["EAFNOSUPPORT", "EADDRNOTAVAIL"];

interface Deps {
  /** Takes a connection slot and returns its release function, or null if the address is over its share. */
  readonly admit: (address: string) => (() => void) | null;
  /** Called when the port's error status changes. */
  readonly onChange: () => void;
}

/** The port of one replica set on this host. */
export class SetPort {
  readonly #deps: Deps;
  readonly #servers = new Map<string, Server>();
  readonly #troubles = new Map<string, string>();
  readonly #passages = new Set<Passage>();
  #route: Route;
  #now: Lead | null = null;
  #confirmer: Confirmer | null = null;
  #retry: NodeJS.Timeout | undefined;
  /** Since when the write confirmer has been unable to reach the primary. Null if it is not failing. */
  #unheardMs: number | null = null;
  #taken = 0;
  #refused = 0;
  /** Byte totals of closed connections. */
  #sent = 0;
  #got = 0;

  constructor(deps: Deps, route: Route) {
    this.#deps = deps;
    this.#route = route;
    this.#turn();
  }

  get report(): PortReport {
    const { replicaset, port } = this.#route;
    const open = [...this.#passages];
    return {
      replicaset,
      port,
      trouble: this.#troubles.size === 0 ? null : [...this.#troubles.values()].join("; "),
      open: open.length,
      taken: this.#taken,
      refused: this.#refused,
      sent: open.reduce((sum, { sent }) => sum + sent, this.#sent),
      got: open.reduce((sum, { got }) => sum + got, this.#got),
    };
  }

  lead(route: Route): void {
    const before = this.#route;
    this.#route = route;
    if (isDeepStrictEqual({ ...before, peers: [] }, { ...route, peers: [] }))
      this.#confirmer?.setPeers(route.peers);
    else this.#turn();
  }

  /** Listens on exactly these addresses, closing any other listeners. Idempotent. */
  listen(addresses: readonly string[]): void {
    for (const [address, server] of this.#servers) {
      if (addresses.includes(address)) continue;
      server.close();
      this.#servers.delete(address);
    }
    for (const address of this.#troubles.keys())
      if (address !== MASTER && !addresses.includes(address)) this.#tell(address, null);
    for (const address of addresses) if (!this.#servers.has(address)) this.#open(address);
  }

  /** Stops listening. Existing connections stay open unless `hangsUp` is set. */
  close({ hangsUp }: { readonly hangsUp: boolean }): void {
    this.listen([]);
    if (hangsUp) this.lead({ ...this.#route, target: null });
  }

  /** Routes all connections to the current target. */
  #turn(): void {
    clearTimeout(this.#retry);
    this.#confirmer?.close();
    this.#confirmer = null;
    const { target, safe, peers, readOnly } = this.#route;
    if (target === null || safe === null) {
      this.#leadAll(target === null ? null : { target, confirmer: null, ...filtering(readOnly) });
      return;
    }
    this.#leadAll(null);
    // Skip the confirmer while there are no clients, so that a primary need not serve every host.
    if (this.#passages.size === 0) {
      this.#unheardMs = null;
      this.#tell(MASTER, null);
      return;
    }
    const confirmer = new Confirmer(target, safe, {
      onReady: (user) => {
        this.#unheardMs = null;
        this.#tell(MASTER, null);
        const filter = user && (() => new LoginRewriter(user));
        this.#leadAll({ target, confirmer, login: user && implicitLogin(user), filter });
      },
      onLost: (reason) => {
        this.#leadAll(null);
        this.#unheardMs ??= performance.now();
        // Shorter outages are not reported, since a failover is probably in progress.
        if (performance.now() - this.#unheardMs > UNHEARD_MS)
          this.#tell(MASTER, `its master cannot be asked whether others have its writes: ${reason}`);
        this.#retry = setTimeout(() => this.#turn(), RETRY_MS);
      },
    });
    confirmer.setPeers(peers);
    this.#confirmer = confirmer;
  }

  #leadAll(lead: Lead | null): void {
    this.#now = lead;
    for (const passage of this.#passages) passage.lead(lead);
  }

  #open(address: string): void {
    const server = createServer({ allowHalfOpen: true }, (client) => this.#take(client));
    this.#servers.set(address, server);
    const { port } = this.#route;
    server.on("error", (error) => {
      const code = errorCode(error) ?? String(error);
      if (!server.listening) {
        if (this.#servers.get(address) === server) this.#servers.delete(address);
        if (isIPv6(address) && ABSENT.includes(code)) return;
      }
      const cause = code === "EADDRINUSE" ? "another program has the port" : code;
      this.#tell(address, `${hostInUrl(address)}:${port}: ${cause}`);
    });
    server.listen({ host: address, port, ipv6Only: isIPv6(address) }, () => this.#tell(address, null));
  }

  #tell(address: string, trouble: string | null): void {
    if ((this.#troubles.get(address) ?? null) === trouble) return;
    if (trouble === null) this.#troubles.delete(address);
    else this.#troubles.set(address, trouble);
    this.#deps.onChange();
  }

  #take(client: Socket): void {
    const release = this.#deps.admit(client.remoteAddress ?? "");
    if (release === null) {
      this.#refused += 1;
      client.destroy();
      return;
    }
    this.#taken += 1;
    const passage = new Passage(client, this.#now, (hadServer) => {
      release();
      this.#passages.delete(passage);
      this.#sent += passage.sent;
      this.#got += passage.got;
      if (!hadServer) this.#refused += 1;
    });
    this.#passages.add(passage);
    if (this.#confirmer === null && this.#route.safe !== null && this.#now === null) this.#turn();
  }
}

function filtering(readOnly: Route["readOnly"]): Pick<Lead, "login" | "filter"> {
  if (readOnly === undefined) return { login: null, filter: null };
  const { protocol, login } = readOnly;
  if (protocol === "iproto") return { login: null, filter: () => new IprotoFilter(login?.name ?? null) };
  return { login: login && implicitLogin({ login, role: "read" }), filter: () => new RespFilter(login) };
}
