import type { Clock } from "#agent/ports/clock.ts";
import type { Leadership } from "#agent/cluster/registry/log/leader-info.ts";
import type { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import type { PullResponse, PullRequest } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import type { Consensus } from "#shared/cluster/consensus/raft-interface.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { APPEND_BYTES_MAX, PULLS_WAITING_MAX } from "#shared/lib/limits.ts";

interface PendingPull {
  readonly from: number;
  readonly deadlineMs: number;
  readonly resolve: (response: PullResponse) => void;
  readonly reject: (error: AppError) => void;
}

interface Deps {
  readonly core: Pick<Consensus, "committedFrom">;
  readonly loop: Pick<ConsensusLoop, "status">;
  readonly clock: Clock;
  readonly leadership: () => Leadership;
  readonly ageMs: () => number | null;
  /** Called when a member has committed entries that this leader never had or has lost. */
  readonly onAhead: (peer: MemberId) => void;
}

/** Serves committed entries to members that pull them. Any member can, with or without a leader. */
export class PullServer {
  readonly #deps: Deps;
  readonly #waiting = new Set<PendingPull>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Serves a long poll: responds when new entries are committed or the client's wait time expires. */
  serve(puller: MemberId, { from, waitMs }: PullRequest, signal: AbortSignal): Promise<PullResponse> {
    const { role, lastIndex } = this.#deps.loop.status;
    if (role === "leader" && from > lastIndex + 1) this.#deps.onAhead(puller);
    if (waitMs === 0 || from <= this.#deps.loop.status.commit) {
      return Promise.resolve(this.#buildResponse(from));
    }
    if (this.#waiting.size >= PULLS_WAITING_MAX) {
      return Promise.reject(
        new AppError("overloaded", { what: "the number of pending requests for the registry log" }),
      );
    }
    return new Promise((resolve, reject) => {
      const waiting = { from, deadlineMs: this.#deps.clock.monotonicMs() + waitMs, resolve, reject };
      this.#waiting.add(waiting);
      const gone = (): void => {
        if (this.#waiting.delete(waiting)) reject(new AppError("peer_unreachable", { peer: puller }));
      };
      signal.addEventListener("abort", gone, { once: true });
    });
  }

  /** Earliest monotonic deadline of a pending log pull, or Infinity if there is none. */
  get nextDeadlineMs(): number {
    let next = Infinity;
    for (const { deadlineMs } of this.#waiting) next = Math.min(next, deadlineMs);
    return next;
  }

  onTurn(): void {
    if (this.#waiting.size === 0) return;
    const now = this.#deps.clock.monotonicMs();
    const { commit } = this.#deps.loop.status;
    for (const waiting of this.#waiting) {
      if (waiting.from > commit && waiting.deadlineMs > now) continue;
      this.#waiting.delete(waiting);
      waiting.resolve(this.#buildResponse(waiting.from));
    }
  }

  failAll(error: AppError): void {
    for (const waiting of this.#waiting) waiting.reject(error);
    this.#waiting.clear();
  }

  #buildResponse(from: number): PullResponse {
    const { core, loop } = this.#deps;
    const entries = core.committedFrom(from, APPEND_BYTES_MAX);
    const { leader, term } = this.#deps.leadership();
    return {
      entries: entries === null ? [] : [...entries],
      snapshot: entries === null,
      commit: loop.status.commit,
      term,
      leader,
      ageMs: this.#deps.ageMs(),
    };
  }
}
