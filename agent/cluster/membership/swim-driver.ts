import type { IntervalTimer, Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { HostReport, HostView, Liveness, Membership, OwnHealth } from "#agent/ports/membership.ts";
import type { Transport, Wire } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { SwimMessage } from "#shared/cluster/membership/swim-messages.ts";
import { FallbackPeerSearch } from "#shared/cluster/membership/fallback-peer-search.ts";
import { Swim, TICK_MS, type MemberView, type SwimEvent } from "#shared/cluster/membership/swim-protocol.ts";

import { ClockSkewMonitor } from "./clock-skew-monitor.ts";
import { FactsExchange } from "./host-facts-gossip.ts";
import { EventLoopDelay } from "./event-loop-delay.ts";
import { NewMemberGrace } from "./new-member-grace-period.ts";
import { type RoundTrip, RoundTrips } from "./round-trip-times.ts";
import { swimFrame, type SwimFrame } from "./message-schemas.ts";

/** SWIM incarnation numbers reserved per agent start, for refuting suspicions during that run. */
const INCARNATIONS_PER_START = 2 ** 20;

/**
 * How long an idle agent may delay a probe to share a wake-up with other timers. The delay happens once, to align with
 * whole seconds; later probes are on time.
 */
const TIMER_SLACK_MS = 500;

/** An agent that hears from no neighbor for this long no longer vouches for its peers. */
const ISOLATED_MS = 5000;

/** Number of registry sources dialed first after a join: the admitting member, then the voters. */
const INITIAL_SOURCES = 6;

interface Deps {
  readonly transport: Transport;
  readonly clock: Clock;
  readonly log: Log;
  /** Returns a random number in [0, 1). */
  readonly random: () => number;
}

/** Runs SWIM and host facts gossip over the mesh, and exposes their state. */
export class MembershipDriver implements Membership {
  readonly #deps: Deps;
  readonly #swim: Swim;
  readonly #facts: FactsExchange;
  readonly #roundTrips = new RoundTrips();
  readonly #clockSkew: ClockSkewMonitor;
  readonly #loopDelay = new EventLoopDelay();
  readonly #newcomers = new NewMemberGrace();
  readonly #names = new Map<MemberId, string>();
  /** Peers that can supply the registry, and those dialed first. Null once the registry has arrived. */
  #sources: { readonly all: readonly MemberId[]; readonly first: ReadonlySet<MemberId> } | null = null;
  /** The peer set last passed to `transport.setLinks`. */
  #links: ReadonlySet<MemberId> | null = null;
  readonly #search: FallbackPeerSearch;
  /** Monotonic time of the last message from any neighbor. */
  #neighborContactMs: number | null = null;
  readonly #listeners = new Set<(peer: MemberId) => void>();
  readonly #running = new DisposableStack();
  #ticking: IntervalTimer | null = null;
  #stopped = false;

  /** @param options.starts Start count including this run, so a restart supersedes earlier gossip. */
  constructor(deps: Deps, options: { readonly starts: number }) {
    this.#deps = deps;
    const { transport, random } = deps;
    const incarnation = options.starts * INCARNATIONS_PER_START;
    const heardMsAgo = (peer: MemberId): number => transport.lastReceivedMsAgo(peer);
    const mayAccuse = (peer: MemberId): boolean =>
      !this.#newcomers.has(peer, {
        nowMs: deps.clock.monotonicMs(),
        links: this.#links?.size ?? this.#names.size,
      });
    this.#swim = new Swim({ self: transport.self, incarnation, random, heardMsAgo, mayAccuse });
    this.#search = new FallbackPeerSearch(random);
    this.#clockSkew = new ClockSkewMonitor(deps);
    this.#facts = new FactsExchange(deps, {
      starts: options.starts,
      onUpdate: (peer) => this.#onFactsUpdated(peer),
      near: () => this.#swim.neighbourhood.near,
    });
  }

  /** Starts probing and gossiping. Call once. */
  start(): void {
    const { transport, clock } = this.#deps;
    transport.onMessage("swim", (from, body) => this.#receive(from, body));
    this.#facts.start();
    this.#running.use(
      transport.onPeer((event) => {
        const { type, peer } = event;
        if (type === "up") this.#onConnected(peer);
        // A link closed as unused is no evidence that the peer has failed.
        else if (type !== "down" || event.reason !== "unused")
          this.#step({ type: "disconnected", peer, nowMs: clock.monotonicMs() });
      }),
    );
    this.#ticking = this.#running.use(
      clock.every(TICK_MS, (lateMs) => {
        const nowMs = clock.monotonicMs();
        this.#loopDelay.recordTick(nowMs, lateMs);
        this.#facts.tick(nowMs);
        this.#updateLinks(nowMs);
        this.#step({ type: "tick", nowMs, wallMs: clock.now(), lateMs });
      }),
    );
  }

  /** Stops gossiping without announcing a leave, so other members will mark this agent dead. */
  stop(): void {
    this.#stopped = true;
    this.#facts.stop();
    this.#running.dispose();
  }

  /** Announces that this member is leaving permanently; subsequent ticks gossip the update. */
  leave(): void {
    this.#step({ type: "leave" });
  }

  /** Withdraws the leave announcement after the removal failed. */
  stay(): void {
    this.#step({ type: "stay" });
  }

  /**
   * Sets the members and voters from the registry; other peers are neither probed nor accepted. Until the registry
   * arrives, `members` is empty and `voters` lists the peers to fetch it from.
   */
  replicas(
    members: readonly { readonly peer: MemberId; readonly name: string }[],
    voters: readonly MemberId[] = [],
  ): void {
    const before = new Set(this.#names.keys());
    this.#names.clear();
    for (const { peer, name } of members) this.#names.set(peer, name);
    const peers = new Set(this.#names.keys());
    const nowMs = this.#deps.clock.monotonicMs();
    for (const peer of peers) if (!before.has(peer)) this.#newcomers.startGrace(peer, nowMs);
    this.#newcomers.retainOnly(peers);
    this.#sources =
      peers.size === 0 && voters.length > 0
        ? { all: voters, first: new Set(voters.slice(0, INITIAL_SOURCES)) }
        : null;
    this.#step({ type: "members", peers: [...peers], voters });
    this.#updateLinks(nowMs);
    this.#facts.replicas(peers);
    this.#roundTrips.retainOnly(peers);
    this.#clockSkew.retainOnly(peers);
    for (const peer of this.#deps.transport.connected()) {
      if (peers.has(peer) && !before.has(peer)) this.#onConnected(peer);
    }
  }

  isAlive(peer: MemberId): boolean {
    const liveness = livenessOf(this.#swim.view(peer));
    return liveness === "alive" || liveness === "suspect";
  }

  view(peer: MemberId): HostView {
    const { transport, clock } = this.#deps;
    const member = this.#swim.view(peer);
    const version = this.#facts.version(peer);
    const isSelf = peer === transport.self;
    const roundTrip = isSelf ? { rttMs: 0, offsetMs: 0 } : this.#roundTripTo(peer);
    const heardMs = isSelf ? clock.monotonicMs() : this.#lastContactMs(peer, member);
    const liveness = livenessOf(member);
    return {
      report: this.#facts.report(peer),
      liveness: liveness === "alive" && !isSelf && this.#isCutOffFrom(peer) ? "suspect" : liveness,
      version: version === null ? null : { incarnation: version[0], count: version[1] },
      lastSeenMsAgo: heardMs === null ? null : Math.max(0, clock.monotonicMs() - heardMs),
      rttMs: roundTrip?.rttMs ?? null,
      clockOffsetMs: roundTrip?.offsetMs ?? null,
      clockAlarm: roundTrip !== null && this.#clockSkew.isAlarming(peer, roundTrip.offsetMs),
    };
  }

  self(): OwnHealth {
    return { score: this.#swim.health, loopDelayMs: this.#loopDelay.worstMs };
  }

  publish(report: HostReport): void {
    if (!this.#stopped) this.#facts.publish(report);
  }

  onChange(listener: (peer: MemberId) => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => this.#listeners.delete(listener) };
  }

  /** An isolated agent blames itself and probes ever more slowly, so SWIM alone would show its peers as alive. */
  #isCutOffFrom(peer: MemberId): boolean {
    const { clock, transport } = this.#deps;
    const silentMs = clock.monotonicMs() - (this.#neighborContactMs ?? Infinity);
    return silentMs > ISOLATED_MS && transport.lastReceivedMsAgo(peer) > ISOLATED_MS;
  }

  #isNeighbor(peer: MemberId): boolean {
    return this.#swim.neighbourhood.near?.has(peer) ?? true;
  }

  /**
   * Returns when the peer was last known alive. For a live non-neighbor, any neighbor's message counts, since a failure
   * would have been gossiped.
   */
  #lastContactMs(peer: MemberId, member: MemberView | null): number | null {
    const heardMs = member?.heardMs ?? null;
    if (member?.status !== "alive" || heardMs === null || this.#isNeighbor(peer)) return heardMs;
    return Math.max(heardMs, this.#neighborContactMs ?? 0);
  }

  #updateLinks(nowMs: number): void {
    const { transport } = this.#deps;
    const desired = this.#sources?.first ?? this.#swim.neighbourhood.links;
    if (desired === null && this.#links === null) return; // Small clusters always link to every member.
    const connected = new Set(transport.connected());
    const members = this.#sources?.all ?? this.#names.keys();
    const links = desired === null ? null : this.#search.links(desired, { members, connected, nowMs });
    if (links === this.#links) return;
    this.#links = links;
    for (const peer of links ?? []) if (!connected.has(peer)) this.#newcomers.startGrace(peer, nowMs);
    transport.setLinks(links);
  }

  #onConnected(peer: MemberId): void {
    // A peer not yet seen by any member may still be waiting for the registry, and ignores probes until then.
    if (livenessOf(this.#swim.view(peer)) !== "unknown") this.#newcomers.endGrace(peer);
    this.#roundTrips.forget(peer);
    this.#step({ type: "connected", peer, nowMs: this.#deps.clock.monotonicMs() });
    if (this.#names.has(peer)) this.#facts.onPeerConnected(peer, this.#deps.clock.monotonicMs());
  }

  #receive(from: MemberId, body: Wire): void {
    const { clock, log } = this.#deps;
    if (!swimFrame.Check(body)) {
      log.warn({ from }, "dropped a malformed membership message");
      return;
    }
    const nowMs = clock.monotonicMs();
    this.#newcomers.endGrace(from);
    if (this.#isNeighbor(from)) this.#neighborContactMs = nowMs;
    const receivedMs = clock.now();
    const { message, clock: stamps, facts } = body;
    if (message.type === "ack" && stamps !== undefined) {
      const [peerReceivedMs, peerSentMs] = stamps;
      const response = { seq: message.seq, monotonicMs: nowMs, peerSentMs, peerReceivedMs };
      if (this.#roundTrips.recordAck(from, response)) this.#checkClockSkew(from);
    }
    this.#step({ type: "received", from, message, nowMs }, receivedMs);
    if (message.type === "ping" && facts !== undefined) this.#facts.compare(from, facts, nowMs);
  }

  /** Feeds an event to SWIM and runs its effects. `receivedMs` is the message's wall-clock arrival time. */
  #step(event: SwimEvent, receivedMs: number | null = null): void {
    if (this.#stopped) return;
    const { transport, clock } = this.#deps;
    for (const effect of this.#swim.step(event)) {
      if (effect.type === "changed") {
        this.#onLivenessChanged(effect.peer);
        continue;
      }
      const { to, message } = effect;
      if (message.type === "ping" && message.seq > 0) {
        this.#roundTrips.recordPing(to, { seq: message.seq, monotonicMs: clock.monotonicMs() });
      }
      // Member table syncs are large, so they use the bulk lane and do not delay probes.
      const lane = message.type === "sync" ? "bulk" : "control";
      transport.send(to, lane, "swim", this.#frame(message, event, receivedMs));
    }
    this.#skipIdleTicks();
  }

  /** Skips ticks that have no work, since an agent is idle most of the time. */
  #skipIdleTicks(): void {
    const restMs = this.#facts.quiet ? this.#swim.idleMs : 0;
    if (restMs > TICK_MS) this.#ticking?.pause(restMs + TIMER_SLACK_MS, TIMER_SLACK_MS);
    else this.#ticking?.resume();
  }

  #frame(message: SwimMessage, event: SwimEvent, receivedMs: number | null): SwimFrame {
    if (message.type === "ping") return { message, facts: this.#facts.fingerprint };
    const acksPing = message.type === "ack" && event.type === "received" && event.message.type === "ping";
    if (!acksPing || receivedMs === null) return { message };
    return { message, clock: [receivedMs, this.#deps.clock.now()] };
  }

  #roundTripTo(peer: MemberId): RoundTrip | null {
    const { clock } = this.#deps;
    return this.#roundTrips.of(peer, { monotonicMs: clock.monotonicMs(), wallMs: clock.now() });
  }

  #checkClockSkew(peer: MemberId): void {
    const measured = this.#roundTripTo(peer);
    if (measured !== null) this.#clockSkew.check({ peer, member: this.#names.get(peer) }, measured);
  }

  #onLivenessChanged(peer: MemberId): void {
    const liveness = livenessOf(this.#swim.view(peer));
    const { transport, clock } = this.#deps;
    // Other members report the peer alive; allow time for this agent's link to it to come up.
    if (liveness === "alive" && !transport.connected().includes(peer)) {
      this.#newcomers.startGrace(peer, clock.monotonicMs());
    }
    this.#deps.log.info({ peer, member: this.#names.get(peer), liveness }, "member liveness changed");
    this.#notify(peer);
  }

  #onFactsUpdated(peer: MemberId): void {
    this.#ticking?.resume();
    this.#notify(peer);
  }

  #notify(peer: MemberId): void {
    for (const listener of this.#listeners) listener(peer);
  }
}

/** Maps SWIM status to liveness. A member never seen by any peer is `unknown`, not alive or suspect. */
function livenessOf(member: MemberView | null): Liveness {
  if (member === null) return "unknown";
  const unheard = member.incarnation === 0 && (member.status === "alive" || member.status === "suspect");
  return unheard ? "unknown" : member.status;
}
