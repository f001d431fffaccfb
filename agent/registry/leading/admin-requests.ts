import type { DutyRunner } from "./duty-runner.ts";
import type { LeadershipTransfer } from "./leadership-transfer.ts";
import type { VoterKeeper } from "./voter-keeper.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Voting } from "#agent/ports/registry.ts";
import type { Transport, Wire } from "#agent/ports/transport.ts";
import type { Leadership } from "#agent/registry/log/leadership.ts";
import { METHOD, admit, check } from "#agent/registry/protocol/wire.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** Longest that a transfer may take at the leader: the core gives one up after an election timeout, and an election takes as long. Milliseconds. */
const TRANSFER_MS_MAX = 5000;
/** Longest that taking a vote may take at the leader: a new voter may have to catch up first. Milliseconds. */
const VOTE_OUT_MS_MAX = 12_000;
/** Beyond that: how long the leader's answer may travel. Milliseconds. */
const ANSWER_MS = 2000;
/** How long to wait for a leader to be elected, and for a link to it. Milliseconds. */
const LEADER_MS_MAX = 3000;
const RETRY_MS = 100;
/** How often a request is sent beyond that time, in case leadership changes while it is carried out. */
const TRIES_MAX = 3;

interface Deps {
  readonly transport: Pick<Transport, "self" | "request">;
  readonly clock: Clock;
  readonly leadership: () => Leadership;
  readonly missing: () => readonly MemberId[];
  readonly transfer: LeadershipTransfer;
  readonly keeper: VoterKeeper;
  readonly duties: DutyRunner;
}

/** What the leader did; null when the agent that was asked does not lead. */
type Done = { readonly leader: MemberId } | null;

/** An administrator's requests about who leads and who votes: forwarded to the leader, and carried out there. */
export class AdminRequests implements Voting {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  async lead(to: MemberId | null): Promise<MemberId> {
    const { leader } = await this.#request(METHOD.lead, { to }, TRANSFER_MS_MAX, () => this.#lead(to));
    // The former leader may have heard of the next one before this agent, whose next answers would name the former one.
    await this.#until((known) => known === leader);
    return leader;
  }

  async voteOut(peer: MemberId): Promise<void> {
    await this.#request(METHOD.voteOut, { peer }, VOTE_OUT_MS_MAX, () => this.#voteOut(peer));
  }

  /** Another agent forwards a request. Any member may: the agent that took the request has checked who made it. */
  async serveLead(body: Wire): Promise<Wire> {
    const { to } = admit(check.leadRequest, body, METHOD.lead);
    return this.#lead(to);
  }

  async serveVoteOut(body: Wire): Promise<Wire> {
    const { peer } = admit(check.voteOutRequest, body, METHOD.voteOut);
    return this.#voteOut(peer);
  }

  async #lead(to: MemberId | null): Promise<Done> {
    const { transfer, leadership, transport } = this.#deps;
    if (leadership().leader !== transport.self) return null;
    const leader = await transfer.to(to, TRANSFER_MS_MAX);
    return leader === null ? null : { leader };
  }

  async #voteOut(peer: MemberId): Promise<Done> {
    const { keeper, duties, transport } = this.#deps;
    const outcome = await keeper.voteOut(peer, duties.view(), VOTE_OUT_MS_MAX);
    return outcome === "done" ? { leader: transport.self } : null;
  }

  async #request(
    method: string,
    body: Wire,
    timeoutMs: number,
    carryOutHere: () => Promise<Done>,
  ): Promise<{ readonly leader: MemberId }> {
    const { transport, clock } = this.#deps;
    const endMs = clock.monotonicMs() + LEADER_MS_MAX;
    for (let tries = 0; tries < TRIES_MAX || clock.monotonicMs() < endMs; tries += 1) {
      const leader = await this.#leader();
      if (leader === null) break;
      const done =
        leader === transport.self
          ? await carryOutHere()
          : await this.#forward(leader, method, body, timeoutMs);
      if (done !== null) return done;
      await clock.sleep(RETRY_MS);
    }
    throw new AppError("quorum_lost", {
      leader: this.#deps.leadership().leader,
      missing: this.#deps.missing(),
    });
  }

  async #forward(leader: MemberId, method: string, body: Wire, timeoutMs: number): Promise<Done> {
    const { transport } = this.#deps;
    try {
      const answer = await transport.request(leader, "control", method, body, {
        timeoutMs: timeoutMs + ANSWER_MS,
      });
      return admit(check.votingAnswer, answer, method);
    } catch (error) {
      if (isKind(error, "peer_unreachable") || isKind(error, "not_in_cluster")) return null;
      throw error;
    }
  }

  /** Who leads; waits a moment for an election. */
  #leader(): Promise<MemberId | null> {
    return this.#until((known) => known !== null);
  }

  /** Who leads as far as this agent knows, once that is as wanted or a moment has passed. */
  async #until(isWanted: (leader: MemberId | null) => boolean): Promise<MemberId | null> {
    const { clock, leadership } = this.#deps;
    const endMs = clock.monotonicMs() + LEADER_MS_MAX;
    while (!isWanted(leadership().leader) && clock.monotonicMs() < endMs) await clock.sleep(RETRY_MS);
    return leadership().leader;
  }
}
