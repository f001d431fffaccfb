import type { LogPuller } from "./log-puller.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { RegistryStatus } from "#agent/ports/registry.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Leadership } from "#agent/cluster/registry/log/leader-info.ts";
import type { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import type { StateMachine } from "#agent/cluster/registry/state/state-machine.ts";
import type { Freshness } from "#agent/cluster/registry/state/staleness-tracker.ts";
import type { Message, VoterConfig } from "#shared/cluster/consensus/raft-messages.ts";
import { canElect, isVoter, quorumReached } from "#shared/cluster/consensus/quorum.ts";
import { isVoterOrLearner } from "#shared/cluster/consensus/sender-filter.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/**
 * A leader's state is current if a quorum acknowledged a heartbeat this recent, since no other leader can be elected
 * that quickly. Covers one heartbeat interval plus a round trip.
 */
const FRESH_MAJORITY_MS = 1200;
/** A leader without quorum responses for this long cannot commit; the Raft core detects that at its next heartbeat. */
const LIVE_MAJORITY_MS = 2000;
/** Startup grace period during which unconnected voters are not assumed to be down. */
const FIRST_LINKS_MS = 3000;

interface Deps {
  readonly loop: Pick<ConsensusLoop, "status" | "ended" | "silent" | "rounds">;
  readonly puller: Pick<LogPuller, "leadership" | "running">;
  readonly machine: Pick<StateMachine, "index" | "halted" | "quarantined">;
  readonly freshness: Freshness;
  readonly clock: Clock;
  readonly transport: Pick<Transport, "self" | "connected">;
  readonly isAlive: (peer: MemberId) => boolean;
}

/** Tracks the current leader, whether there is a quorum, and how stale the local registry is. */
export class StatusTracker {
  readonly #deps: Deps;
  readonly #startedMs: number;
  /** Earliest possible send time (monotonic) of each peer's latest Raft message in this term. */
  readonly #lastMessageMs = new Map<MemberId, number>();
  /** Monotonic send time of each peer's last acknowledged heartbeat; it had no newer leader until then. */
  readonly #lastAckedMs = new Map<MemberId, number>();
  /** Cached times of the latest quorum contact and quorum acknowledgement. Reset to null by every message. */
  #majority: { readonly config: VoterConfig; readonly heardMs: number; readonly followedMs: number } | null =
    null;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#startedMs = deps.clock.monotonicMs();
  }

  /** Returns the current leader: from Raft on voters and learners, otherwise from pull responses. */
  leadership(): Leadership {
    const { loop, puller, transport } = this.#deps;
    const { config, leader, term } = loop.status;
    if (loop.ended || this.#deposed) return { leader: null, term };
    if (leader !== null && isVoterOrLearner(config, transport.self)) return { leader, term };
    const pulled = puller.leadership;
    return puller.running && pulled.term >= term && pulled.leader !== transport.self
      ? pulled
      : { leader: null, term };
  }

  ageMs(): number | null {
    const { clock, freshness } = this.#deps;
    const now = clock.monotonicMs();
    if (this.#isLeader && now - this.#majorityAt(now).followedMs < FRESH_MAJORITY_MS) return 0;
    return freshness.ageMs(now);
  }

  /** Voters that this agent cannot reach. */
  missing(): MemberId[] {
    const { loop, transport, isAlive } = this.#deps;
    const { voters, outgoing } = loop.status.config;
    const connected = new Set(transport.connected());
    return [...new Set([...voters, ...outgoing])].filter(
      (peer) => peer !== transport.self && !(connected.has(peer) && isAlive(peer)),
    );
  }

  status(): RegistryStatus {
    const { loop, machine, clock, transport } = this.#deps;
    const { role, commit, config } = loop.status;
    const { leader, term } = this.leadership();
    const now = clock.monotonicMs();
    const live = !this.#isLeader || now - this.#majorityAt(now).heardMs < LIVE_MAJORITY_MS;
    const quorum = leader !== null && live;
    const missing = quorum ? [] : this.missing();
    const linking = now - this.#startedMs < FIRST_LINKS_MS;
    const votes = isVoter(config, transport.self);
    return {
      role: votes ? (loop.ended || this.#deposed ? "follower" : role) : "learner",
      term,
      leader,
      applied: machine.index,
      commit,
      config,
      ageMs: this.ageMs(),
      quorum,
      missing,
      electing: !quorum && machine.halted === null && canElect(config, linking ? [] : missing),
      halted: machine.halted,
      quarantined: machine.quarantined,
    };
  }

  /** Records a Raft message from the peer. For `sentMs`, see `SendTimeEstimator`. */
  recordMessage(peer: MemberId, message: Message, sentMs: number): void {
    const { loop } = this.#deps;
    // Ignore other terms: a peer in a later term may already follow another leader.
    if (message.term !== loop.status.term) return;
    this.#lastMessageMs.set(peer, sentMs);
    if (message.type === "heartbeat_answer") {
      const followedMs = loop.rounds.sentMs(message);
      if (followedMs !== null) this.#lastAckedMs.set(peer, followedMs);
    }
    this.#majority = null;
  }

  /** On the leader, marks the registry as current up to the latest heartbeat that a quorum acknowledged. */
  onTurn(): void {
    if (!this.#isLeader) return;
    const { loop, clock, freshness, machine } = this.#deps;
    const { followedMs } = this.#majorityAt(clock.monotonicMs());
    if (followedMs > -Infinity) freshness.recordLeaderCommit(loop.status.commit, followedMs, machine.index);
  }

  get #isLeader(): boolean {
    const { loop } = this.#deps;
    return loop.status.role === "leader" && !loop.ended && !loop.silent;
  }

  /** A leader that has suspended sending counts as deposed, even before it receives a message from a new leader. */
  get #deposed(): boolean {
    const { loop } = this.#deps;
    return loop.status.role === "leader" && loop.silent;
  }

  /** Latest quorum contact and ack times, counting this leader. Cached because every request needs them. */
  #majorityAt(now: number): { readonly heardMs: number; readonly followedMs: number } {
    const { loop } = this.#deps;
    const { config } = loop.status;
    if (this.#majority?.config !== config) {
      const heardMs = this.#reachedAt(config, this.#lastMessageMs);
      this.#majority = { config, heardMs, followedMs: this.#reachedAt(config, this.#lastAckedMs) };
    }
    const { heardMs, followedMs } = this.#majority;
    return { heardMs: Math.min(now, heardMs), followedMs: Math.min(now, followedMs) };
  }

  #reachedAt(config: VoterConfig, atMs: ReadonlyMap<MemberId, number>): number {
    const { self } = this.#deps.transport;
    return quorumReached(config, (peer) => (peer === self ? Infinity : (atMs.get(peer) ?? -Infinity)));
  }
}
