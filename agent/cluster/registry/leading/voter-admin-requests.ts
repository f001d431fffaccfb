import type { ControllerRunner } from "./controller-runner.ts";
import type { LeadershipTransfer } from "./leadership-transfer.ts";
import type { VoterReconciler } from "./voter-reconciler.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Voting } from "#agent/ports/registry.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Leadership } from "#agent/cluster/registry/log/leader-info.ts";
import { RPC } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import type { Rpc } from "#agent/lib/rpc.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** Raft abandons a leadership transfer after an election timeout, and an election takes as long again. */
const TRANSFER_TIMEOUT_MS = 5000;
/** Timeout for demoting a voter; its replacement may have to catch up first. */
const VOTE_OUT_MS_MAX = 12_000;
/** Network time allowed for the leader's response, on top of the operation's timeout. */
const RESPONSE_MARGIN_MS = 2000;
/** How long to wait for a leader to be elected, and for a link to it. */
const LEADER_MS_MAX = 3000;
const RETRY_MS = 100;
/** Minimum attempts to reach the leader, even after `LEADER_MS_MAX`, in case it changes during a request. */
const ATTEMPTS_MIN = 3;

interface Deps {
  readonly transport: Pick<Transport, "self" | "request">;
  readonly clock: Clock;
  readonly leadership: () => Leadership;
  readonly missing: () => readonly MemberId[];
  readonly transfer: LeadershipTransfer;
  readonly voterReconciler: VoterReconciler;
  readonly controllers: ControllerRunner;
}

/** Result of a forwarded leadership transfer or voter demotion; null if the recipient is not the leader. */
type Outcome = { readonly leader: MemberId } | null;

/** Forwards an administrator's leadership transfers and voter demotions to the leader, and runs them there. */
export class AdminRequests implements Voting {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  async lead(to: MemberId | null): Promise<MemberId> {
    const { leader } = await this.#request(RPC.lead, { to }, TRANSFER_TIMEOUT_MS, () => this.serveLead(to));
    // Wait until this agent sees the new leader, or its next responses could still name the old one.
    await this.#pollLeader((known) => known === leader);
    return leader;
  }

  async revokeVote(peer: MemberId): Promise<void> {
    await this.#request(RPC.voteOut, { peer }, VOTE_OUT_MS_MAX, () => this.serveVoteOut(peer));
  }

  /** Serves a forwarded leadership transfer. Any member may send one; the forwarding agent has authorized the user. */
  async serveLead(to: MemberId | null): Promise<Outcome> {
    const { transfer, leadership, transport } = this.#deps;
    if (leadership().leader !== transport.self) return null;
    const leader = await transfer.to(to, TRANSFER_TIMEOUT_MS);
    return leader === null ? null : { leader };
  }

  async serveVoteOut(peer: MemberId): Promise<Outcome> {
    const { voterReconciler, controllers, transport } = this.#deps;
    const outcome = await voterReconciler.voteOut(peer, controllers.view(), VOTE_OUT_MS_MAX);
    return outcome === "done" ? { leader: transport.self } : null;
  }

  async #request<Request>(
    rpc: Rpc<Request, Outcome>,
    body: Request,
    timeoutMs: number,
    runLocally: () => Promise<Outcome>,
  ): Promise<{ readonly leader: MemberId }> {
    const { transport, clock, leadership, missing } = this.#deps;
    const endMs = clock.monotonicMs() + LEADER_MS_MAX;
    for (let tries = 0; tries < ATTEMPTS_MIN || clock.monotonicMs() < endMs; tries += 1) {
      const leader = await this.#pollLeader((known) => known !== null);
      if (leader === null) break;
      const done =
        leader === transport.self ? await runLocally() : await this.#forward(leader, rpc, body, timeoutMs);
      if (done !== null) return done;
      await clock.sleep(RETRY_MS);
    }
    throw new AppError("quorum_lost", { leader: leadership().leader, missing: missing() });
  }

  async #forward<Request>(
    leader: MemberId,
    rpc: Rpc<Request, Outcome>,
    body: Request,
    timeoutMs: number,
  ): Promise<Outcome> {
    try {
      return await rpc.call(this.#deps.transport, leader, body, {
        timeoutMs: timeoutMs + RESPONSE_MARGIN_MS,
      });
    } catch (error) {
      if (isKind(error, "peer_unreachable") || isKind(error, "not_in_cluster")) return null;
      throw error;
    }
  }

  /** Returns the locally known leader once it satisfies the predicate, or after `LEADER_MS_MAX`. */
  async #pollLeader(predicate: (leader: MemberId | null) => boolean): Promise<MemberId | null> {
    const { clock, leadership } = this.#deps;
    const endMs = clock.monotonicMs() + LEADER_MS_MAX;
    while (!predicate(leadership().leader) && clock.monotonicMs() < endMs) await clock.sleep(RETRY_MS);
    return leadership().leader;
  }
}
