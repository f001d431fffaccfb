import type { Clock } from "#agent/ports/clock.ts";
import type { Leadership } from "#agent/cluster/registry/log/leader-info.ts";
import type { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import { chooseTransferee } from "#shared/cluster/consensus/leadership-transfer-target.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

const POLL_MS = 20;
/** Time for a leadership transfer's target to become eligible: activity flags reset every election timeout. */
const ELIGIBILITY_WAIT_MS = 1500;
/** Maximum lag of a leadership transfer's target, in log entries. More would block writes while it catches up. */
const LAG_MAX = 1000;

interface Deps {
  readonly loop: Pick<ConsensusLoop, "do" | "status" | "ended">;
  readonly clock: Clock;
  readonly leadership: () => Leadership;
  readonly nameOf: (peer: MemberId) => string;
  readonly isInService: (peer: MemberId) => boolean;
}

/** Hands leadership to another voter (dissertation §3.10). Does nothing on an agent that does not lead. */
export class LeadershipTransfer {
  readonly #deps: Deps;
  readonly #self: MemberId;

  constructor(deps: Deps, options: { readonly self: MemberId }) {
    this.#deps = deps;
    this.#self = options.self;
  }

  /**
   * Transfers leadership when the leader is stopping or cannot write. Resolves when it is no longer leader, no voter is
   * eligible, or the timeout expires. `among` restricts the candidates.
   */
  async toAny(timeoutMs: number, among?: ReadonlySet<MemberId>): Promise<void> {
    await this.#transfer(() => this.#best(among), timeoutMs);
  }

  /** Starts a leadership transfer without waiting for it to finish. */
  begin(): void {
    const { loop } = this.#deps;
    const transferee = this.#best();
    if (loop.ended || loop.status.role !== "leader" || transferee === null || loop.status.transferee !== null)
      return;
    loop.do((core) => void core.transferTo(transferee));
  }

  /**
   * Transfers leadership to the requested voter, or the best one if null. Returns the resulting leader, or null if
   * unknown. Rejects with `change_refused`.
   */
  async to(requested: MemberId | null, timeoutMs: number): Promise<MemberId | null> {
    const { loop, clock, leadership } = this.#deps;
    if (loop.status.role !== "leader" || loop.ended || requested === this.#self) return leadership().leader;
    const transferee = await this.#choose(requested);
    const endMs = clock.monotonicMs() + timeoutMs;
    await this.#transfer(() => transferee, timeoutMs);
    if (loop.status.role === "leader") throw this.#refused(transferee, "the host did not take over in time");
    while (leadership().leader === null && clock.monotonicMs() < endMs) await clock.sleep(POLL_MS);
    const { leader } = leadership();
    if (leader !== null && requested !== null && leader !== requested) {
      throw this.#refused(requested, `${this.#deps.nameOf(leader)} was elected instead`);
    }
    return leader;
  }

  #best(among?: ReadonlySet<MemberId>): MemberId | null {
    const { loop, isInService } = this.#deps;
    const preferred = new Set([...(among ?? loop.status.config.voters)].filter(isInService));
    return chooseTransferee(loop.status, preferred) ?? chooseTransferee(loop.status, among);
  }

  /** Picks the next leader. Rejects with `change_refused` if it is still ineligible after `ELIGIBILITY_WAIT_MS`. */
  async #choose(requested: MemberId | null): Promise<MemberId> {
    const { clock, isInService } = this.#deps;
    if (requested !== null && !isInService(requested))
      throw this.#refused(requested, "the host is out of service");
    const endMs = clock.monotonicMs() + ELIGIBILITY_WAIT_MS;
    for (;;) {
      const transferee = requested ?? this.#best();
      const reason =
        transferee === null ? "no other voter is responding" : this.#ineligibleReason(transferee);
      if (transferee !== null && reason === null) return transferee;
      if (clock.monotonicMs() >= endMs) throw this.#refused(transferee, reason ?? "");
      await clock.sleep(POLL_MS);
    }
  }

  #ineligibleReason(transferee: MemberId): string | null {
    const { config, progress, lastIndex } = this.#deps.loop.status;
    if (!config.voters.includes(transferee))
      return "the host is not a voter, and only a voter can be the leader";
    const known = progress.get(transferee);
    if (known?.active !== true) return "the host is not responding";
    const behind = lastIndex - known.match;
    return behind > LAG_MAX ? `the host is ${behind} log entries behind` : null;
  }

  async #transfer(choose: () => MemberId | null, timeoutMs: number): Promise<void> {
    const { loop, clock } = this.#deps;
    const endMs = clock.monotonicMs() + timeoutMs;
    let lastTarget: MemberId | null = null;
    while (!loop.ended && loop.status.role === "leader" && clock.monotonicMs() < endMs) {
      const transferee = choose();
      if (transferee === null) return;
      // Raft abandons a leadership transfer after an election timeout, so request it again.
      if (transferee !== lastTarget || loop.status.transferee === null)
        loop.do((core) => void core.transferTo(transferee));
      lastTarget = transferee;
      await clock.sleep(POLL_MS);
    }
  }

  #refused(transferee: MemberId | null, reason: string): AppError {
    const to = transferee === null ? "" : ` to ${this.#deps.nameOf(transferee)}`;
    return new AppError("change_refused", { what: `transfer leadership${to}`, reason });
  }
}
