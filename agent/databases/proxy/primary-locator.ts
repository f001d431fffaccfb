import { randomUUID } from "node:crypto";

import { ANY_PORT, SignedDatagrams } from "#agent/lib/signed-datagrams.ts";
import type { PrimaryQuery, ProxyConfig, Route } from "#shared/databases/proxy/control-messages.ts";

/** Once no replica has shown a lease for this long, a port refuses new connections, so that clients try another host. */
const UNCONFIRMED_MS_MAX = 600_000;

interface Tracked {
  readonly original: Route;
  route: Route;
  confirmedMs: number;
  /** The replica that showed a lease since the last poll. */
  holder: string | null;
}

/** Keeps the routes of a proxy without an agent current, by asking the replicas' watchdogs which holds the lease. */
export class PrimaryLocator {
  readonly #tracked: readonly Tracked[];
  readonly #datagrams = new SignedDatagrams<PrimaryQuery>({ onMessage: (message) => this.#receive(message) });
  readonly #onRoute: (route: Route, isKnown: boolean) => void;
  #nonce = "";

  /** @param onRoute Called with a port's route, repeatedly. `isKnown` is false if it is probably outdated. */
  constructor({ routes, key = null }: ProxyConfig, onRoute: (route: Route, isKnown: boolean) => void) {
    const confirmedMs = performance.now();
    this.#tracked = routes.map((route) => ({ original: route, route, confirmedMs, holder: null }));
    this.#onRoute = onRoute;
    this.#datagrams.configure(ANY_PORT, key);
  }

  /** Asks each set's primary, or all replicas if it did not reply to the previous poll. */
  poll(): void {
    const nonce = (this.#nonce = randomUUID());
    const asked = new Set<string>();
    for (const tracked of this.#tracked) {
      for (const { node, addresses } of tracked.original.withoutAgent?.replicas ?? []) {
        if (asked.has(node) || (tracked.holder ?? node) !== node) continue;
        asked.add(node);
        for (const address of addresses) this.#datagrams.send({ type: "locate", node, nonce }, address);
      }
      tracked.holder = null;
      this.#onRoute(tracked.route, performance.now() - tracked.confirmedMs < UNCONFIRMED_MS_MAX);
    }
  }

  close(): void {
    this.#datagrams.configure([], null);
  }

  #receive(message: PrimaryQuery): void {
    if (message.type !== "located" || message.nonce !== this.#nonce) return;
    const { node, term } = message;
    for (const tracked of this.#tracked) {
      const { primary, replicas = [] } = tracked.original.withoutAgent ?? {};
      const replica = replicas.find((one) => one.node === node);
      if (replica === undefined) continue;
      const isOriginal = primary?.node === node && primary.term === term;
      tracked.route = isOriginal ? tracked.original : { ...replica.route, term };
      [tracked.holder, tracked.confirmedMs] = [node, performance.now()];
      this.#onRoute(tracked.route, true);
    }
  }
}
