import type { Clock } from "#agent/ports/clock.ts";
import type { ClusterView } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";
import type { CoreStatus } from "#shared/cluster/consensus/raft-interface.ts";
import { isVoterOrLearner } from "#shared/cluster/consensus/sender-filter.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { chooseTransferee } from "#shared/cluster/consensus/leadership-transfer-target.ts";
import {
  chooseVoters,
  hasLiveMajority,
  planVoters,
  type VoterView,
} from "#shared/cluster/voters/voter-selection.ts";
import { isInService, nameOf } from "#shared/registry/queries/members.ts";
import { SETTINGS_DEFAULT } from "#shared/registry/records/cluster.ts";

/** How long a new voter may take to catch up before another member is tried. */
const CATCH_UP_MS_MAX = 120_000;
/** How long a member that failed to catch up is excluded from promotion to voter. */
const SLOW_LEARNER_SKIP_MS = 300_000;
/** How long a demoted member is excluded from promotion; it should have left the cluster by then. */
const LEAVING_MS = 30_000;
/** The pause between attempts to hand over leadership. Each blocks writes until it succeeds or times out. */
const HAND_OVER_RETRY_MS = 10_000;

interface Deps {
  readonly loop: Pick<ConsensusLoop, "do" | "status">;
  readonly clock: Clock;
  readonly log: Log;
}

export interface LeaderView extends ClusterView {
  readonly status: CoreStatus;
}

interface DemotionWaiter {
  readonly peer: MemberId;
  readonly settle: (outcome: "done" | "not_leader") => void;
}

/** Reconciles the Raft voter set with the result of `planVoters`, one configuration change at a time. */
export class VoterReconciler {
  readonly #deps: Deps;
  readonly #self: MemberId;
  readonly #deadVoterMs: number;
  /** When each voter became unresponsive. All times in this class are monotonic. */
  readonly #unresponsiveSince = new Map<MemberId, number>();
  /** When each learner started catching up, and until when slow ones are excluded from promotion. */
  readonly #learnerSince = new Map<MemberId, number>();
  readonly #skippedUntil = new Map<MemberId, number>();
  /** Time until which each departing member must not become a voter. */
  readonly #leavingUntil = new Map<MemberId, number>();
  #waiting: readonly DemotionWaiter[] = [];
  #nextHandOverMs = 0;

  constructor(deps: Deps, options: { readonly self: MemberId; readonly deadVoterMs: number }) {
    this.#deps = deps;
    this.#self = options.self;
    this.#deadVoterMs = options.deadVoterMs;
  }

  run(view: LeaderView): void {
    const { loop, log } = this.#deps;
    this.#settle(view.status);
    const plan = planVoters(this.#view(view));
    if (plan === null) return this.#handOverIfOutOfService(view);
    loop.do((core) => {
      const result = core.changeConfig(plan);
      if (result.ok) log.info({ ...plan, index: result.index }, "changing the voter set");
      else log.debug({ ...plan, reason: result.reason }, "the voters cannot be changed now");
    });
  }

  /** Clears leader-only state and settles waiters after this agent loses leadership. */
  reset(status: CoreStatus): void {
    this.#unresponsiveSince.clear();
    this.#learnerSince.clear();
    this.#skippedUntil.clear();
    this.#leavingUntil.clear();
    this.#nextHandOverMs = 0;
    if (this.#waiting.length === 0) return;
    // A leader that demoted itself steps down because the change committed, so report that as success.
    this.#settle(status);
    for (const { settle } of this.#waiting) settle("not_leader");
    this.#waiting = [];
  }

  /**
   * Demotes a voter that is about to leave the cluster. Resolves when the change commits or this agent loses
   * leadership. Rejects with `change_refused` if too few remaining voters respond or on timeout; the member may then be
   * promoted again.
   */
  async voteOut(peer: MemberId, view: LeaderView, timeoutMs: number): Promise<"done" | "not_leader"> {
    if (view.status.role !== "leader") return "not_leader";
    const what = `demote voter ${nameOf(view.state, peer)}`;
    this.#leavingUntil.set(peer, view.nowMs + LEAVING_MS);
    const reason = this.#refusalReason(view);
    if (reason !== null) {
      this.#leavingUntil.delete(peer);
      throw new AppError("change_refused", { what, reason });
    }
    const { promise, resolve } = Promise.withResolvers<"done" | "not_leader">();
    const waiting: DemotionWaiter = { peer, settle: resolve };
    this.#waiting = [...this.#waiting, waiting];
    try {
      const outcome = await raceTimeout(this.#deps.clock, timeoutMs, promise, () => "late" as const);
      if (outcome !== "late") return outcome;
      this.#leavingUntil.delete(peer);
      throw new AppError("change_refused", {
        what,
        reason: `the voter change timed out after ${timeoutMs} ms`,
      });
    } finally {
      this.#waiting = this.#waiting.filter((other) => other !== waiting);
    }
  }

  /** A host that is out of service may win an election, but is about to go down. */
  #handOverIfOutOfService({ state, status, alive, nowMs }: LeaderView): void {
    if (isInService(state, this.#self) || nowMs < this.#nextHandOverMs) return;
    const transferee = chooseTransferee(
      status,
      new Set([...alive].filter((peer) => isInService(state, peer))),
    );
    if (transferee === null) return;
    this.#nextHandOverMs = nowMs + HAND_OVER_RETRY_MS;
    this.#deps.loop.do((core) => void core.transferTo(transferee));
  }

  #refusalReason(view: LeaderView): string | null {
    const { status, alive } = view;
    if (!hasLiveMajority(status.config.voters, alive)) return "too few voters are reachable for a quorum";
    const next = chooseVoters(this.#view(view));
    if (next.length === 0) return "no other member is eligible to replace it as a voter";
    if (hasLiveMajority(next, alive)) return null;
    return `too few of the resulting voters (${next.map((one) => nameOf(view.state, one)).join(", ")}) are reachable for a quorum`;
  }

  #settle({ config, configIndex, commit }: CoreStatus): void {
    if (configIndex > commit) return;
    this.#waiting = this.#waiting.filter(({ peer, settle }) => {
      if (isVoterOrLearner(config, peer)) return true;
      settle("done");
      return false;
    });
  }

  #view({ status, state, nowMs, alive }: LeaderView): VoterView {
    for (const until of [this.#skippedUntil, this.#leavingUntil]) {
      for (const [peer, endMs] of until) if (endMs <= nowMs) until.delete(peer);
    }
    this.#skipSlowLearners(status, nowMs);
    const usable = [...alive].filter(
      (peer) => status.config.voters.includes(peer) || !this.#skippedUntil.has(peer),
    );
    return {
      self: this.#self,
      members: [...state.members.values()],
      config: status.config,
      alive: new Set(usable),
      dead: this.#dead(status, alive, nowMs),
      leaving: new Set(this.#leavingUntil.keys()),
      poolSize: (state.cluster?.settings ?? SETTINGS_DEFAULT).candidatePoolSize,
      progress: status.progress,
      lastIndex: status.lastIndex,
    };
  }

  #skipSlowLearners({ config }: CoreStatus, nowMs: number): void {
    for (const peer of this.#learnerSince.keys()) {
      if (!config.learners.includes(peer)) this.#learnerSince.delete(peer);
    }
    for (const peer of config.learners) {
      const since = this.#learnerSince.get(peer) ?? nowMs;
      this.#learnerSince.set(peer, since);
      if (nowMs - since <= CATCH_UP_MS_MAX || this.#skippedUntil.has(peer)) continue;
      this.#skippedUntil.set(peer, nowMs + SLOW_LEARNER_SKIP_MS);
      this.#deps.log.warn({ peer }, "learner is not catching up; choosing another member as voter");
    }
  }

  #dead({ config }: CoreStatus, alive: ReadonlySet<MemberId>, nowMs: number): ReadonlySet<MemberId> {
    for (const peer of this.#unresponsiveSince.keys()) {
      if (alive.has(peer) || !config.voters.includes(peer)) this.#unresponsiveSince.delete(peer);
    }
    const dead = new Set<MemberId>();
    for (const peer of config.voters) {
      if (alive.has(peer)) continue;
      const since = this.#unresponsiveSince.get(peer) ?? nowMs;
      this.#unresponsiveSince.set(peer, since);
      if (nowMs - since > this.#deadVoterMs) dead.add(peer);
    }
    return dead;
  }
}
