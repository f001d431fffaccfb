import { readFileSync } from "node:fs";
import type { Server } from "node:net";

import type { PortReport, Route, Routing } from "#shared/databases/proxy/control-messages.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import { PROXY_CONNECTIONS_MAX, PROXY_SHARE_FACTOR } from "#shared/lib/limits.ts";
import { rateLimitKeyOf } from "#shared/lib/rate-limit-key.ts";

import { ClientTls } from "./client-tls.ts";
import { ReplicaSetPort } from "./replica-set-listener.ts";

/** File descriptors reserved for uses other than connections, which take two each. */
const RESERVED_FDS = 100;

export interface Listener {
  /** The port's `keyOf`. */
  readonly key: string;
  readonly address: string;
  readonly server: Server;
}

export function keyOf({ replicaset, port }: Pick<Route, "replicaset" | "port">): string {
  return `${replicaset} ${port}`;
}

/** All ports of one proxy process, which share its connection slots and its certificate. */
export class ProxyPorts {
  readonly #ports = new Map<string, ReplicaSetPort>();
  readonly #tls = new ClientTls();
  readonly #slots = new FairShareLimiter(
    Math.min(PROXY_CONNECTIONS_MAX, Math.floor((filesMax() - RESERVED_FDS) / 2)),
    PROXY_SHARE_FACTOR,
  );
  /** Called when a port's error status changes. */
  onChange = (): void => {};

  /** Whether no client is connected, not even one that is still in its TLS handshake. */
  get isIdle(): boolean {
    return this.#slots.taken === 0;
  }

  get reports(): PortReport[] {
    return [...this.#ports.values()].map((port) => port.report);
  }

  get listeners(): Listener[] {
    return [...this.#ports].flatMap(([key, port]) =>
      [...port.servers].map(([address, server]) => ({ key, address, server })),
    );
  }

  /** Applies the routes, and closes the ports that have none. New ports do not listen yet. */
  route({ routes, identity }: Routing): void {
    this.#tls.use(identity);
    const desired = new Map(routes.map((route) => [keyOf(route), route]));
    for (const [key, port] of this.#ports) {
      if (desired.has(key)) continue;
      port.close();
      this.#ports.delete(key);
    }
    const deps = {
      admit: (address: string) => this.#slots.take(rateLimitKeyOf(address)),
      onChange: () => this.onChange(),
      tls: this.#tls,
    };
    for (const [key, route] of desired) {
      const known = this.#ports.get(key);
      if (known === undefined) this.#ports.set(key, new ReplicaSetPort(deps, route));
      else known.setRoute(route);
    }
  }

  /** Has each port listen on exactly these addresses. Idempotent. */
  listen(addressesOf: (route: Route) => readonly string[]): void {
    for (const port of this.#ports.values()) port.listen(addressesOf(port.route));
  }

  adopt({ key, address, server }: Listener): void {
    const port = this.#ports.get(key);
    if (port === undefined) server.close();
    else port.adopt(address, server);
  }
}

/** Returns this process's soft limit on open files. See proc(5). */
function filesMax(): number {
  const [, soft] = /^Max open files\s+(\d+)/m.exec(readFileSync("/proc/self/limits", "utf8")) ?? [];
  return soft === undefined ? Infinity : Number(soft);
}
