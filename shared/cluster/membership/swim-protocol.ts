import type { MemberId } from "#shared/lib/ids.ts";

import { TableExchange } from "./member-table-sync.ts";
import { outranks, type StatusUpdate, type Status } from "./status-precedence.ts";
import { UPDATES_PER_MESSAGE, type GossipUpdate, type SwimBody, type SwimMessage } from "./swim-messages.ts";
import type { Neighbourhood } from "./peer-topology.ts";
import { Prober } from "./swim-prober.ts";
import { GossipQueue } from "./gossip-queue.ts";
import { PROBE_PERIOD_MS } from "./suspicion-timeout.ts";
import { isLive, MemberTable, toGossipUpdate } from "./member-table.ts";

/** Interval between SWIM ticks, except while idle. */
export const TICK_MS = 100;
/** How early a probe may start. Without this tolerance, each probe would drift one tick later than the last. */
const EARLY_MS = TICK_MS / 2;
const GOSSIP_PERIOD_MS = 200;
/** Members contacted per gossip round. Source: memberlist `GossipNodes`. */
const GOSSIP_FANOUT = 3;
/** Interval between pings of a random dead member, so that it can be rediscovered. */
const DEAD_PING_PERIOD_MS = 5000;
/** A member that sent any traffic this recently needs no probe. Covers one Raft heartbeat interval plus latency. */
const RECENT_CONTACT_MS = 1100;
/** Limit on skipping a member's probes, which also compare tables, carry gossip and measure clocks. */
const UNPROBED_MS_MAX = 10_000;
/** Tick delay from which pending timeouts are extended by that delay, because this agent itself was slow. */
const LATE_MS = 20;
/** Tick delay that counts as a stall and degrades the local health score. */
const STALL_MS = 250;
/**
 * Average number of members that probe a suspect on receiving a suspicion, at any cluster size. Two confirmations
 * minimize the timeout; with a mean of five, fewer than two probe in 1 of 25 cases.
 */
const VERIFIERS = 5;

export type SwimEvent =
  /** Timer tick. `wallMs` (epoch time) only selects the probe target and may jump. `lateMs` is the timer's delay. */
  | { readonly type: "tick"; readonly nowMs: number; readonly wallMs: number; readonly lateMs: number }
  | {
      readonly type: "received";
      readonly from: MemberId;
      readonly message: SwimMessage;
      readonly nowMs: number;
    }
  /** Sets the members, including this agent, and the voters from the registry. Empty outside a cluster. */
  | {
      readonly type: "members";
      readonly peers: readonly MemberId[];
      readonly voters?: readonly MemberId[];
    }
  | { readonly type: "connected"; readonly peer: MemberId; readonly nowMs: number }
  | { readonly type: "disconnected"; readonly peer: MemberId; readonly nowMs: number }
  /** This member leaves the cluster permanently. Not sent on an ordinary shutdown. */
  | { readonly type: "leave" }
  /** Withdraws a leave announcement after the removal failed. */
  | { readonly type: "stay" };

export type SwimEffect =
  | { readonly type: "send"; readonly to: MemberId; readonly message: SwimMessage }
  | { readonly type: "changed"; readonly peer: MemberId };

export interface MemberView {
  readonly status: Status;
  /** SWIM incarnation number; 0 if the member has never been seen. */
  readonly incarnation: number;
  /** When the member was last known alive, directly or by gossip, on the events' clock; null if never. */
  readonly heardMs: number | null;
}

/**
 * SWIM failure detection with the Lifeguard extensions. Pure: time arrives with events, randomness is injected, and
 * messages are returned as effects.
 *
 * Sources: Das, Gupta, Motivala, "SWIM" (DSN 2002); Dadgar, Phillips, Currey, "Lifeguard" (DSN-W 2018); constants from
 * HashiCorp's memberlist.
 *
 * Invariants: only registry members are tracked; only a member raises its own incarnation; a member is declared dead
 * only after a suspicion expires; SWIM elects no leader.
 */
export class Swim {
  readonly #self: MemberId;
  readonly #members: MemberTable;
  readonly #heardMsAgo: (peer: MemberId) => number;
  readonly #mayAccuse: (peer: MemberId) => boolean;
  readonly #gossip = new GossipQueue();
  readonly #prober: Prober;
  readonly #exchange: TableExchange;
  #incarnation: number;
  #left = false;
  #nowMs = 0;
  #nextProbeMs = 0;
  #nextGossipMs = 0;
  #nextDeadPingMs = DEAD_PING_PERIOD_MS;
  #effects: SwimEffect[] = [];

  /**
   * @param options.incarnation Must exceed every incarnation of this member's earlier runs.
   * @param options.random Returns numbers in [0, 1).
   * @param options.heardMsAgo Time since any traffic from a member. By default only SWIM messages count.
   * @param options.mayAccuse Whether an unresponsive member may be suspected. Defaults to always.
   */
  constructor(options: {
    readonly self: MemberId;
    readonly incarnation: number;
    readonly random: () => number;
    readonly heardMsAgo?: (peer: MemberId) => number;
    readonly mayAccuse?: (peer: MemberId) => boolean;
  }) {
    this.#self = options.self;
    this.#heardMsAgo = options.heardMsAgo ?? (() => Infinity);
    this.#mayAccuse = options.mayAccuse ?? (() => true);
    this.#incarnation = options.incarnation;
    this.#members = new MemberTable(options.self, options.random);
    this.#members.putSelf("alive", options.incarnation);
    this.#prober = new Prober({
      send: (to, body) => this.#send(to, body),
      ping: (to, seq) => this.#ping(to, seq),
      helpers: (count, target) => this.#members.helpers(count, target),
      isLost: (peer) => this.#members.get(peer)?.lost ?? true,
      onProbeFailed: (peer) => this.#suspect(peer),
    });
    this.#exchange = new TableExchange(
      {
        self: options.self,
        send: (to, body) => this.#send(to, body),
        own: () => this.#own(),
        apply: (update) => this.#apply(update, this.#isOld(update)),
      },
      this.#members,
    );
  }

  get incarnation(): number {
    return this.#incarnation;
  }

  get health(): number {
    return this.#prober.health.score;
  }

  /** How long SWIM may skip ticks if no other event arrives; 0 while probes, suspicions or gossip are pending. */
  get idleMs(): number {
    if (this.#prober.busy || this.#members.suspects().size > 0 || this.#gossip.waiting) return 0;
    return Math.max(0, Math.min(this.#nextProbeMs - EARLY_MS, this.#nextDeadPingMs) - this.#nowMs);
  }

  /** The peers that this agent probes and links to. Returns the same object until they may have changed. */
  get neighbourhood(): Pick<Neighbourhood, "near" | "links"> {
    return this.#members.neighbourhood;
  }

  /** Returns a member's status, or null for a non-member. This agent itself is always alive unless it has left. */
  view(peer: MemberId): MemberView | null {
    if (peer !== this.#self) return this.#members.get(peer) ?? null;
    return { status: this.#left ? "left" : "alive", incarnation: this.#incarnation, heardMs: this.#nowMs };
  }

  step(event: SwimEvent): readonly SwimEffect[] {
    if ("nowMs" in event) this.#nowMs = event.nowMs;
    switch (event.type) {
      case "tick":
        this.#tick(event.wallMs, event.lateMs);
        break;
      case "received":
        this.#receive(event.from, event.message);
        break;
      case "members":
        this.#setMembers(event.peers, event.voters ?? []);
        break;
      case "connected":
        this.#connected(event.peer);
        break;
      case "disconnected":
        this.#disconnected(event.peer);
        break;
      case "leave":
        this.#left = true;
        this.#gossipOwnStatus();
        break;
      case "stay":
        if (!this.#left) break;
        this.#left = false;
        this.#incarnation += 1;
        this.#gossipOwnStatus();
        break;
    }
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }

  #tick(wallMs: number, lateMs: number): void {
    this.#compensateStall(lateMs);
    this.#prober.tick(this.#nowMs);
    if (this.#nowMs >= this.#nextProbeMs - EARLY_MS) {
      this.#nextProbeMs = this.#nowMs + PROBE_PERIOD_MS * this.#prober.health.multiplier;
      const target = this.#members.neighbourhood.targetIn(Math.floor(wallMs / PROBE_PERIOD_MS));
      if (target !== null && !this.#needsNoProbe(target)) this.#prober.start(target, this.#nowMs);
    }
    this.#expireSuspicions();
    if (this.#nowMs >= this.#nextGossipMs && this.#gossip.waiting) {
      this.#nextGossipMs = this.#nowMs + GOSSIP_PERIOD_MS;
      for (const peer of this.#members.gossipTargets(GOSSIP_FANOUT)) this.#send(peer, { type: "gossip" });
    }
    if (this.#nowMs >= this.#nextDeadPingMs) {
      this.#nextDeadPingMs = this.#nowMs + DEAD_PING_PERIOD_MS;
      const one = this.#members.randomDead();
      // Use sequence 0, which matches no probe: a missing ack from a dead member proves nothing new.
      if (one !== null) this.#ping(one, 0);
    }
  }

  /** Returns whether recent traffic, such as Raft heartbeats, makes probing this peer unnecessary. */
  #needsNoProbe(peer: MemberId): boolean {
    const entry = this.#members.get(peer);
    if (entry?.status !== "alive" || entry.probedMs === null) return false;
    if (this.#prober.health.score > 0) return false;
    if (this.#nowMs - entry.probedMs > UNPROBED_MS_MAX || this.#heardMsAgo(peer) > RECENT_CONTACT_MS)
      return false;
    this.#members.recordContact(peer, this.#nowMs);
    return true;
  }

  #expireSuspicions(): void {
    const live = this.#members.liveCount();
    for (const [peer, suspicion] of this.#members.suspects()) {
      const entry = this.#members.get(peer);
      if (entry === undefined || !suspicion.expired(this.#nowMs, live, entry.lost)) continue;
      this.#apply({ peer, status: "dead", incarnation: entry.incarnation });
    }
  }

  /** Extends timeouts after a local stall (busy event loop, SIGSTOP), so that healthy peers are not suspected. */
  #compensateStall(lateMs: number): void {
    if (lateMs < LATE_MS) return;
    if (lateMs >= STALL_MS) this.#prober.health.degrade();
    this.#prober.postpone(lateMs);
    for (const suspicion of this.#members.suspects().values()) suspicion.postpone(lateMs);
  }

  #receive(from: MemberId, message: SwimMessage): void {
    const sender = this.#members.get(from);
    if (sender === undefined) return; // Ignore messages from non-members and from this agent itself.
    this.#members.setLost(from, false);
    this.#members.recordContact(from, this.#nowMs);
    if (message.type === "ack") this.#acked(from, message.seq);
    // A higher incarnation in the sender's own message implies `alive`; a leave arrives as a gossip update.
    if (message.incarnation > sender.incarnation) {
      this.#apply({ peer: from, status: "alive", incarnation: message.incarnation });
    }
    for (const update of message.rumours ?? []) this.#apply(update);
    switch (message.type) {
      case "ping":
        this.#send(from, { type: "ack", seq: message.seq });
        this.#exchange.onFingerprint(from, message.table, this.#nowMs);
        break;
      case "ping_req":
        if (this.#members.get(message.target) !== undefined) {
          this.#prober.relayProbe(from, message.seq, message.target, this.#nowMs);
        }
        break;
      case "nack":
        this.#prober.nacked(from, message.seq);
        break;
      case "ack":
      case "gossip":
        break;
      case "compare":
        this.#exchange.onCompare(from, message.table);
        break;
      case "sync":
        this.#exchange.onSync(from, message.buckets, message.members);
        break;
    }
  }

  #acked(from: MemberId, seq: number): void {
    this.#members.recordAck(from, this.#nowMs);
    const proven = this.#prober.acked(from, seq);
    if (proven !== null) this.#members.recordContact(proven, this.#nowMs);
  }

  #setMembers(peers: readonly MemberId[], voters: readonly MemberId[]): void {
    for (const gone of this.#members.replace(peers, voters)) {
      this.#gossip.forget(gone);
      this.#prober.forget(gone);
    }
    if (peers.length > 0) return;
    // Clear the `left` status and supersede it with a new incarnation, so that this host can join a cluster again.
    this.#gossip.forget(this.#self);
    this.#left = false;
    this.#incarnation += 1;
    this.#members.putSelf("alive", this.#incarnation);
  }

  /** Pings a newly connected peer. If it was not known alive, syncs tables, which heals a partition for both sides. */
  #connected(peer: MemberId): void {
    const entry = this.#members.get(peer);
    if (entry === undefined) return;
    this.#members.setLost(peer, false);
    this.#ping(peer, 0);
    if (entry.status === "alive" && entry.incarnation > 0) return;
    this.#exchange.onPeerReturned(peer, this.#nowMs);
  }

  #disconnected(peer: MemberId): void {
    const entry = this.#members.get(peer);
    if (entry === undefined) return;
    this.#members.setLost(peer, true);
    this.#prober.lost(peer);
    if (isLive(entry.status)) this.#prober.start(peer, this.#nowMs);
  }

  #suspect(peer: MemberId): void {
    const entry = this.#members.get(peer);
    if (entry === undefined || !isLive(entry.status) || !this.#mayAccuse(peer)) return;
    this.#apply({ peer, status: "suspect", incarnation: entry.incarnation, by: this.#self });
  }

  /** Returns whether a synced entry merely introduces a live member to this agent, so that it need not be gossiped. */
  #isOld({ peer, status }: GossipUpdate): boolean {
    return status === "alive" && this.#members.get(peer)?.incarnation === 0;
  }

  /** Merges a status update from any source, and gossips it if it is new. */
  #apply(update: GossipUpdate, isOld = false): void {
    if (update.peer === this.#self) {
      this.#refute(update);
      return;
    }
    const entry = this.#members.get(update.peer);
    if (entry === undefined) return;
    if (!outranks(update, entry)) {
      if (update.status !== "suspect" || update.incarnation !== entry.incarnation) return;
      if (entry.suspicion?.confirm(update.by, this.#members.liveCount()) === true) this.#gossip.add(update);
      return;
    }
    this.#members.put(update, this.#nowMs);
    if (!isOld) this.#gossip.add(update);
    if (update.status === "alive") this.#prober.cancelProbes(update.peer);
    else if (update.status === "suspect" && update.by !== this.#self) this.#verify(update.peer);
    this.#effects.push({ type: "changed", peer: update.peer });
  }

  /** Probes a newly suspected member with some probability, so that the suspicion is settled quickly. */
  #verify(suspect: MemberId): void {
    if (this.#members.shouldVerify(suspect, VERIFIERS)) this.#prober.start(suspect, this.#nowMs);
  }

  /** Refutes a false status about this agent by raising its incarnation (SWIM, section 4.2). */
  #refute(update: StatusUpdate): void {
    if (this.#left) return;
    const harmless = update.status === "alive" && update.incarnation <= this.#incarnation;
    if (harmless || update.incarnation < this.#incarnation) return;
    this.#incarnation = update.incarnation + 1;
    this.#gossipOwnStatus();
    this.#prober.health.degrade(); // Being suspected suggests that this agent is slow (Lifeguard, section IV-A).
  }

  #own(): GossipUpdate {
    return { peer: this.#self, status: this.#left ? "left" : "alive", incarnation: this.#incarnation };
  }

  #gossipOwnStatus(): void {
    const own = this.#own();
    this.#members.putSelf(own.status, own.incarnation);
    this.#gossip.add(own);
  }

  #ping(to: MemberId, seq: number): void {
    this.#send(to, { type: "ping", seq, table: this.#members.hashes.whole });
  }

  /** Piggybacks gossip, always including any suspicion of the recipient (Lifeguard IV-C, buddy system). */
  #send(to: MemberId, body: SwimBody): void {
    const entry = this.#members.get(to);
    const rumours = [...this.#gossip.take(UPDATES_PER_MESSAGE, this.#members.liveCount())];
    if (entry !== undefined && entry.status !== "alive" && !rumours.some(({ peer }) => peer === to)) {
      rumours.unshift(toGossipUpdate(to, entry));
    }
    const message = { ...body, incarnation: this.#incarnation };
    this.#effects.push({ type: "send", to, message: rumours.length > 0 ? { ...message, rumours } : message });
  }
}
