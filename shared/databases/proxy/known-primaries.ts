import type { WatchedNode } from "#shared/databases/ha/failsafe-renewer.ts";

import type { ProxyConfig, Route } from "./control-messages.ts";

/** Once no replica has shown a lease for this long, a port without an agent refuses new connections. */
const UNCONFIRMED_MS_MAX = 600_000;
/** How long a term that no lease confirms outranks an agent with a quorum. Terms go back if a backup is restored. */
const AHEAD_OF_QUORUM_MS_MAX = 10_000;

export interface KnownPrimary {
  readonly replicaset: string;
  readonly node: string;
  readonly term: number;
  /** Whether the replica has shown its lease. Otherwise only an agent has named it. */
  readonly isLocated: boolean;
}

interface Tracked extends KnownPrimary {
  readonly confirmedMs: number;
  /** Whether the replica has replied since the last poll. */
  hasReplied: boolean;
}

/**
 * Combines the routes from a proxy's agent with the leases that replicas' watchdogs show. The newer term wins, from
 * either source. Within a term, an agent with a quorum knows best.
 */
export class KnownPrimaries {
  readonly #primaries = new Map<string, Tracked>();
  #routes: readonly Route[];
  #hasQuorum = false;
  /** Null while an agent is connected. */
  #aloneSinceMs: number | null;

  /** Starts without an agent, from what an earlier proxy knew. */
  constructor(routes: readonly Route[], primaries: readonly KnownPrimary[], nowMs: number) {
    this.#routes = routes;
    this.#aloneSinceMs = nowMs;
    for (const primary of primaries) this.#remember(primary, nowMs);
  }

  get primaries(): KnownPrimary[] {
    return [...this.#primaries.values()].map(({ confirmedMs: _at, hasReplied: _replied, ...known }) => known);
  }

  get routes(): Route[] {
    return this.#routes.map((route) => this.#newerRoute(route) ?? route);
  }

  /** Whether a port's route is probably outdated, so that its clients should try another host. */
  isOutdated({ replicaset }: Route, nowMs: number): boolean {
    const { confirmedMs = -Infinity } = this.#primaries.get(replicaset) ?? {};
    return (
      this.#aloneSinceMs !== null && nowMs - Math.max(this.#aloneSinceMs, confirmedMs) >= UNCONFIRMED_MS_MAX
    );
  }

  configure({ routes, hasQuorum }: Pick<ProxyConfig, "routes" | "hasQuorum">, nowMs: number): void {
    [this.#routes, this.#hasQuorum, this.#aloneSinceMs] = [routes, hasQuorum, null];
    const sets = new Map(routes.map((route) => [route.replicaset, route]));
    for (const replicaset of this.#primaries.keys())
      if (!sets.has(replicaset)) this.#primaries.delete(replicaset);
    for (const [replicaset, route] of sets) {
      const known = this.#primaries.get(replicaset);
      if (known !== undefined && this.#outranks(known, route)) continue;
      const { primary = null } = route.withoutAgent ?? {};
      if (primary === null) this.#primaries.delete(replicaset);
      else this.#remember({ replicaset, ...primary, isLocated: false }, nowMs);
    }
  }

  loseAgent(nowMs: number): void {
    this.#hasQuorum = false;
    this.#aloneSinceMs ??= nowMs;
  }

  /**
   * Returns the replicas to ask for their lease: each set's primary, or all if it did not reply to the previous poll.
   * An agent with a quorum needs no help, unless it is behind.
   */
  poll(nowMs: number): WatchedNode[] {
    const asked: WatchedNode[] = [];
    for (const [replicaset, route] of new Map(this.#routes.map((one) => [one.replicaset, one]))) {
      const known = this.#primaries.get(replicaset);
      if (this.#hasQuorum) {
        if (known === undefined || !this.#outranks(known, route)) continue;
        if (nowMs - known.confirmedMs > AHEAD_OF_QUORUM_MS_MAX) this.#primaries.delete(replicaset);
      }
      const { replicas = [] } = route.withoutAgent ?? {};
      asked.push(...replicas.filter(({ node }) => known?.hasReplied !== true || known.node === node));
      if (known !== undefined) known.hasReplied = false;
    }
    return asked;
  }

  /** Notes that a replica holds a lease in a term. Returns whether that is news. */
  locate(node: string, term: number, nowMs: number): boolean {
    const route = this.#routes.find(({ withoutAgent }) =>
      withoutAgent?.replicas.some((one) => one.node === node),
    );
    if (route === undefined) return false;
    const { replicaset } = route;
    const known = this.#primaries.get(replicaset);
    if (term < Math.max(termOf(route), known?.term ?? 0)) return false;
    this.#primaries.set(replicaset, {
      replicaset,
      node,
      term,
      isLocated: true,
      confirmedMs: nowMs,
      hasReplied: true,
    });
    return known?.term !== term;
  }

  #remember(primary: KnownPrimary, nowMs: number): void {
    this.#primaries.set(primary.replicaset, { ...primary, confirmedMs: nowMs, hasReplied: false });
  }

  #outranks({ term, isLocated }: KnownPrimary, route: Route): boolean {
    if (route.withoutAgent === undefined) return false;
    if (term !== termOf(route)) return term > termOf(route);
    return route.withoutAgent.primary === null && isLocated && !this.#hasQuorum;
  }

  #newerRoute(route: Route): Route | undefined {
    const known = this.#primaries.get(route.replicaset);
    if (known === undefined || !this.#outranks(known, route)) return undefined;
    const replica = route.withoutAgent?.replicas.find(({ node }) => node === known.node);
    return replica && { ...replica.route, term: known.term };
  }
}

/** The set's term as the agent knows it. A read port's own term is always 0. */
function termOf({ withoutAgent, term }: Route): number {
  return withoutAgent?.term ?? term;
}
