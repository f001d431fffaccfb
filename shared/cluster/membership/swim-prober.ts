import type { MemberId } from "#shared/lib/ids.ts";

import { LocalHealth } from "./local-health-multiplier.ts";
import type { SwimBody } from "./swim-messages.ts";
import { PROBE_PERIOD_MS } from "./suspicion-timeout.ts";

/** Time to wait for a direct ack before probing indirectly. Scaled by local health. */
const DIRECT_TIMEOUT_MS = 500;
/**
 * Delay before resending a ping, scaled by local health; a third goes out with the indirect probes. At 10% message loss
 * one ping fails 19% of the time, but three pings plus three helpers pinging twice fail 0.01%. Each false suspicion is
 * gossiped to all members.
 */
const RESEND_MS = 250;
/** Delay before an indirect probe's ping is resent; early enough for the ack to arrive in time. */
const RELAY_RESEND_MS = 200;
/** Members used for each indirect probe. Source: SWIM, section 4.1; memberlist `IndirectChecks`. */
const HELPERS = 3;
/** Delay before an indirect prober sends a nack: 80% of the timeout (Lifeguard), so it arrives in time. */
const NACK_AFTER_MS = 400;

export interface ProberHost {
  send(to: MemberId, body: SwimBody): void;
  ping(to: MemberId, seq: number): void;
  /** Returns up to `count` random reachable members that should be able to reach the target. */
  helpers(count: number, target: MemberId): readonly MemberId[];
  /** Returns whether the connection to the peer is known to be down. */
  isLost(peer: MemberId): boolean;
  /** Called when neither direct nor indirect probes of the peer were acknowledged in time. */
  onProbeFailed(peer: MemberId): void;
}

interface Probe {
  readonly target: MemberId;
  endMs: number;
  /** When to resend the ping; null once resent. */
  resendAtMs: number | null;
  /** When to start indirect probes; null once started. */
  directUntilMs: number | null;
  helpers: readonly MemberId[];
  readonly nacks: Set<MemberId>;
}

/** An indirect probe run on behalf of another member. */
interface RelayedProbe {
  readonly target: MemberId;
  readonly origin: MemberId;
  readonly originSeq: number;
  /** When to resend the ping; null once resent. */
  resendAtMs: number | null;
  nackAtMs: number | null;
  endMs: number;
}

/**
 * Runs direct and then indirect probes (SWIM, section 4.1), relays probes for other members, and updates local health
 * from the results.
 */
export class Prober {
  readonly #host: ProberHost;
  readonly health = new LocalHealth();
  readonly #probes = new Map<number, Probe>();
  readonly #relayed = new Map<number, RelayedProbe>();
  #seq = 0;

  constructor(host: ProberHost) {
    this.#host = host;
  }

  get busy(): boolean {
    return this.#probes.size > 0 || this.#relayed.size > 0;
  }

  /** Starts a probe unless one is already running for this member. Without a connection, probes indirectly at once. */
  start(target: MemberId, nowMs: number): void {
    for (const probe of this.#probes.values()) if (probe.target === target) return;
    const { multiplier } = this.health;
    const probe: Probe = {
      target,
      endMs: nowMs + PROBE_PERIOD_MS * multiplier,
      resendAtMs: nowMs + RESEND_MS * multiplier,
      directUntilMs: nowMs + DIRECT_TIMEOUT_MS * multiplier,
      helpers: [],
      nacks: new Set(),
    };
    const seq = this.#nextSeq();
    this.#probes.set(seq, probe);
    this.#host.ping(target, seq);
    if (this.#host.isLost(target)) this.#probeIndirectly(seq, probe);
  }

  relayProbe(origin: MemberId, originSeq: number, target: MemberId, nowMs: number): void {
    if (this.#host.isLost(target)) {
      this.#host.send(origin, { type: "nack", seq: originSeq });
      return;
    }
    const seq = this.#nextSeq();
    const endMs = nowMs + 2 * DIRECT_TIMEOUT_MS;
    const resendAtMs = nowMs + RELAY_RESEND_MS;
    this.#relayed.set(seq, { target, origin, originSeq, resendAtMs, nackAtMs: nowMs + NACK_AFTER_MS, endMs });
    this.#host.ping(target, seq);
  }

  /** Handles an ack. Returns the member that it proves alive, or null if it matches no pending probe. */
  acked(from: MemberId, seq: number): MemberId | null {
    const relayed = this.#relayed.get(seq);
    if (relayed !== undefined && relayed.target === from) {
      this.#relayed.delete(seq);
      this.#host.send(relayed.origin, { type: "ack", seq: relayed.originSeq });
      return from;
    }
    const probe = this.#probes.get(seq);
    if (probe === undefined || (from !== probe.target && !probe.helpers.includes(from))) return null;
    this.#probes.delete(seq);
    this.health.improve();
    return probe.target;
  }

  nacked(from: MemberId, seq: number): void {
    const probe = this.#probes.get(seq);
    if (probe === undefined || !probe.helpers.includes(from)) return;
    probe.nacks.add(from);
    // With the target disconnected and all indirect probes failed, no ack can arrive.
    if (probe.nacks.size === probe.helpers.length && this.#host.isLost(probe.target)) this.#fail(seq, probe);
  }

  tick(nowMs: number): void {
    for (const [seq, probe] of this.#probes) {
      if (nowMs >= probe.endMs) this.#fail(seq, probe);
      else if (probe.directUntilMs !== null && nowMs >= probe.directUntilMs)
        this.#probeIndirectly(seq, probe);
      else if (probe.resendAtMs !== null && nowMs >= probe.resendAtMs) {
        probe.resendAtMs = null;
        this.#host.ping(probe.target, seq);
      }
    }
    for (const [seq, relayed] of this.#relayed) {
      if (relayed.resendAtMs !== null && nowMs >= relayed.resendAtMs) {
        relayed.resendAtMs = null;
        this.#host.ping(relayed.target, seq);
      }
      if (relayed.nackAtMs !== null && nowMs >= relayed.nackAtMs) this.#nack(relayed);
      if (nowMs >= relayed.endMs) this.#relayed.delete(seq);
    }
  }

  /** Handles a lost connection by starting indirect probes and sending nacks without waiting for timeouts. */
  lost(peer: MemberId): void {
    for (const [seq, probe] of this.#probes) {
      if (probe.target === peer && probe.directUntilMs !== null) this.#probeIndirectly(seq, probe);
    }
    for (const relayed of this.#relayed.values()) {
      if (relayed.target === peer && relayed.nackAtMs !== null) this.#nack(relayed);
    }
  }

  /** Extends pending probe deadlines after a local stall, since acks may be waiting unread. */
  postpone(byMs: number): void {
    for (const probe of this.#probes.values()) {
      probe.endMs += byMs;
      if (probe.resendAtMs !== null) probe.resendAtMs += byMs;
      if (probe.directUntilMs !== null) probe.directUntilMs += byMs;
    }
    for (const relayed of this.#relayed.values()) relayed.endMs += byMs;
  }

  /** Cancels probes of a member that announced a new incarnation, which makes them obsolete. */
  cancelProbes(peer: MemberId): void {
    for (const [seq, { target }] of this.#probes) if (target === peer) this.#probes.delete(seq);
  }

  /** Drops all probes involving this member without recording a failure. */
  forget(peer: MemberId): void {
    this.cancelProbes(peer);
    for (const [seq, { target, origin }] of this.#relayed) {
      if (target === peer || origin === peer) this.#relayed.delete(seq);
    }
  }

  #nack(relayed: RelayedProbe): void {
    relayed.resendAtMs = null;
    relayed.nackAtMs = null;
    this.#host.send(relayed.origin, { type: "nack", seq: relayed.originSeq });
  }

  #probeIndirectly(seq: number, probe: Probe): void {
    probe.resendAtMs = null;
    probe.directUntilMs = null;
    probe.helpers = this.#host.helpers(HELPERS, probe.target);
    if (!this.#host.isLost(probe.target)) this.#host.ping(probe.target, seq);
    for (const helper of probe.helpers)
      this.#host.send(helper, { type: "ping_req", seq, target: probe.target });
  }

  /** Missing nacks suggest that this agent is slow, so they degrade local health (Lifeguard, section IV-A). */
  #fail(seq: number, probe: Probe): void {
    this.#probes.delete(seq);
    const missedNacks = probe.helpers.length - probe.nacks.size;
    this.health.degrade(probe.helpers.length === 0 ? 1 : missedNacks);
    this.#host.onProbeFailed(probe.target);
  }

  #nextSeq(): number {
    this.#seq += 1;
    return this.#seq;
  }
}
