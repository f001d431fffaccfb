import { ENGINE_FENCE_MS, ENGINE_LEASE_MS, FAILSAFE_LEASE_MS } from "#shared/lib/limits.ts";

// The failsafe lease (failsafe-lease.ts) without agents. Each agent keeps its host's lease watchdog informed, and the
// watchdogs request and grant the lease among themselves. Before a replica is promoted, its agent gives its watchdog the
// new term, after which that refuses the former primary, and waits until the last grant has expired. A
// restarted watchdog resumes the stored delegation, which an agent revokes if it cannot deliver a change.
//
// All times are milliseconds since the boot of the host that measured them.

/** The watchdog requests a lease once less than this is left: the agent's renewal is then overdue. */
const OVERDUE_MS = 1300;
/** The same while the agent stays away, which gives each renewal more attempts. */
const RENEW_MS = 1600;
const RETRY_MS = 100;
/** A replica grants no lease that would only delay a failover. Its agent has this long to show that it has a quorum. */
const QUORUM_CHECK_MS = 300;

/** A replica, and the UDP addresses of its host's watchdog. */
export interface WatchedNode {
  readonly node: string;
  readonly addresses: readonly { readonly address: string; readonly port: number }[];
}

/** What an agent has its watchdog do for one replica. */
export interface Delegation {
  readonly replicaset: string;
  /** The latest term that the host knows. The primaries of earlier terms are refused. */
  readonly term: number;
  /** Set while the replica is the primary. `untilMs` is the expiry of its agent's lease. */
  readonly primary: {
    readonly term: number;
    readonly untilMs: number;
    readonly grantors: readonly WatchedNode[];
  } | null;
}

/** Returns the part of a delegation that a restarted watchdog resumes. A renewal does not change it. */
export function resumablePartOf(delegation: Delegation | null): Delegation | null {
  return delegation?.primary ? { ...delegation, primary: { ...delegation.primary, untilMs: 0 } } : delegation;
}

/** The failsafe leases that a watchdog has handled for one replica. */
export interface FailsafeLeases {
  /** Until when another replica may accept writes because of this one's grants. */
  readonly grantedUntilMs: number;
  /** The expiry of the lease that the other replicas have granted to this one in its current term. */
  readonly heldUntilMs: number;
}

/** A request to `grantor`, or its grant, which repeats the request. A refusal is not sent. */
export interface LeaseMessage {
  readonly type: "request" | "grant";
  readonly replicaset: string;
  readonly primary: string;
  readonly grantor: string;
  readonly term: number;
  /** Identifies the requesting process, on whose clock the lease starts at `fromMs`. */
  readonly session: string;
  readonly fromMs: number;
}

/** Tests the path to a watchdog, for `muster doctor`. */
export type WatchdogPing = { readonly type: "ping" } | { readonly type: "pong" };

export type RenewerEffect =
  | { readonly type: "send"; readonly to: WatchedNode["addresses"]; readonly message: LeaseMessage }
  | { readonly type: "reply"; readonly message: LeaseMessage }
  | { readonly type: "checkQuorum" }
  | { readonly type: "extend"; readonly term: number; readonly untilMs: number };

/** One replica's failsafe leases, as its host's watchdog requests or grants them. */
export class FailsafeRenewer implements FailsafeLeases {
  grantedUntilMs: number;
  heldUntilMs = 0;
  readonly #node: string;
  readonly #session: string;
  #delegation: Delegation | null = null;
  #agentUntilMs = 0;
  /** The start of each grantor's latest grant in the primary's term. */
  readonly #grants = new Map<string, number>();
  #requestedMs = -Infinity;
  /** The first and the last of the requests since which this host's agent has not shown a quorum. */
  #unchecked: { readonly firstMs: number; readonly lastMs: number } | null = null;

  /** @param grantedUntilMs The latest possible expiry of a grant by the previous watchdog. */
  constructor(node: string, session: string, grantedUntilMs: number) {
    this.#node = node;
    this.#session = session;
    this.grantedUntilMs = grantedUntilMs;
  }

  /** What must be stored before the agent learns that its delegation is in effect. */
  get resumable(): Delegation | null {
    return resumablePartOf(this.#delegation);
  }

  /** When `poll` has something to do. */
  get dueMs(): number {
    if (!this.#delegation?.primary) return Infinity;
    const overdueMs = Math.max(this.#agentUntilMs - OVERDUE_MS, this.heldUntilMs - RENEW_MS);
    return Math.max(overdueMs, this.#requestedMs + RETRY_MS);
  }

  /** Returns the term in which this replica holds a lease of either kind, or null if it holds none. */
  leasedTerm(nowMs: number): number | null {
    const isLeased = nowMs < Math.max(this.#agentUntilMs, this.heldUntilMs);
    return isLeased ? (this.#delegation?.primary?.term ?? null) : null;
  }

  delegate(next: Delegation | null): void {
    const before = this.#delegation;
    const isSameSet = next !== null && next.replicaset === before?.replicaset;
    if (!isSameSet || next.primary?.term !== before.primary?.term) {
      [this.heldUntilMs, this.#agentUntilMs] = [0, 0];
      this.#grants.clear();
    }
    this.#agentUntilMs = Math.max(this.#agentUntilMs, next?.primary?.untilMs ?? 0);
    // An agent that restarts without a quorum may know less than before.
    this.#delegation = isSameSet ? { ...next, term: Math.max(next.term, before.term) } : next;
  }

  confirmQuorum(): void {
    this.#unchecked = null;
  }

  poll(nowMs: number): readonly RenewerEffect[] {
    const { replicaset = "", primary = null } = this.#delegation ?? {};
    if (primary === null || nowMs < this.dueMs) return [];
    this.#requestedMs = nowMs;
    const { term, grantors } = primary;
    if (grantors.length === 0) return this.#extend(term, nowMs);
    const request = { replicaset, primary: this.#node, term, session: this.#session, fromMs: nowMs };
    return grantors.map(({ node: grantor, addresses: to }) => ({
      type: "send",
      to,
      message: { type: "request", grantor, ...request },
    }));
  }

  receive(message: LeaseMessage, nowMs: number): readonly RenewerEffect[] {
    const delegation = this.#delegation;
    if (delegation?.replicaset !== message.replicaset) return [];
    if (message.type === "request") return message.term < delegation.term ? [] : this.#grant(message, nowMs);
    const { primary } = delegation;
    const { grantor, term, session, fromMs } = message;
    if (primary?.term !== term || session !== this.#session || primary.grantors.length === 0) return [];
    this.#grants.set(grantor, Math.max(fromMs, this.#grants.get(grantor) ?? fromMs));
    const starts = primary.grantors.map(({ node }) => this.#grants.get(node) ?? -Infinity);
    return this.#extend(term, Math.min(...starts));
  }

  #grant(request: LeaseMessage, nowMs: number): readonly RenewerEffect[] {
    const { firstMs = nowMs, lastMs = nowMs } = this.#unchecked ?? {};
    this.#unchecked = { firstMs: nowMs - lastMs > ENGINE_LEASE_MS ? nowMs : firstMs, lastMs: nowMs };
    if (nowMs - this.#unchecked.firstMs < QUORUM_CHECK_MS) return [{ type: "checkQuorum" }];
    this.grantedUntilMs = Math.max(this.grantedUntilMs, nowMs + FAILSAFE_LEASE_MS);
    return [{ type: "checkQuorum" }, { type: "reply", message: { ...request, type: "grant" } }];
  }

  #extend(term: number, fromMs: number): readonly RenewerEffect[] {
    const untilMs = fromMs + ENGINE_LEASE_MS - ENGINE_FENCE_MS;
    if (untilMs <= Math.max(this.heldUntilMs, this.#agentUntilMs)) return [];
    this.heldUntilMs = untilMs;
    return [{ type: "extend", term, untilMs }];
  }
}
