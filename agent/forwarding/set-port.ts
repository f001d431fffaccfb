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

/** Until it is tried again to ask a master whether others have its writes. Milliseconds. */
const RETRY_MS = 200;
/** … and until that is told. */
const UNHEARD_MS = 15_000;
/** In place of an address: what is wrong there. */
const MASTER = "master";
/** On hosts without IPv6. */
const ABSENT = ["EAFNOSUPPORT", "EADDRNOTAVAIL"];

interface Deps {
  /** Takes a place for a connection, and answers with what gives it back; null: the address has used up its share. */
  readonly admit: (address: string) => (() => void) | null;
  /** Something has changed in whether clients get in. */
  readonly onChange: () => void;
}

/** The port of one replica set on this host. */
export class SetPort {
  readonly #deps: Deps;
  readonly #servers = new Map<string, Server>();
  readonly #troubles = new Map<string, string>();
  readonly #passages = new Set<Passage>();
  #route: Route;
  /** Where clients are led now. */
  #now: Lead | null = null;
  #confirmer: Confirmer | null = null;
  #retry: NodeJS.Timeout | undefined;
  /** Since when no master could be asked; null: one can. */
  #unheardMs: number | null = null;
  #taken = 0;
  #refused = 0;
  /** By those that are over. */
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

  /** Opens what is not open yet, and closes what is not wanted any more; may be called again and again. */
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

  /** Connections go on, unless there is nothing more to lead them to. */
  close({ hangsUp }: { readonly hangsUp: boolean }): void {
    this.listen([]);
    if (hangsUp) this.lead({ ...this.#route, target: null });
  }

  /** To whoever takes writes now. */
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
    // A master need not answer every host of a large cluster.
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
        // As long as this, most likely another one takes its place.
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
