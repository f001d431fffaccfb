import type { LogPuller } from "./log-puller.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import type { VoterConfig } from "#shared/cluster/consensus/raft-messages.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** How long a voter or learner goes without a leader before it starts pulling the log. */
const LEADERLESS_MS = 3000;

interface Deps {
  readonly loop: Pick<ConsensusLoop, "status" | "ended">;
  readonly puller: Pick<LogPuller, "start" | "stop">;
  readonly clock: Clock;
}

/**
 * Selects how this agent gets the log: the leader pushes it to voters and learners, and other members pull it.
 *
 * Voters also pull in two cases. A long-leaderless voter may have been demoted while offline and would not find out
 * otherwise. An outgoing voter never receives the entry that completes its removal, which goes only to the new
 * configuration.
 */
export class LogSourceSelector {
  readonly #deps: Deps;
  readonly #self: MemberId;
  #leaderlessSinceMs: number | null = null;

  constructor(deps: Deps, options: { readonly self: MemberId }) {
    this.#deps = deps;
    this.#self = options.self;
  }

  onTurn(): void {
    const { puller, loop, clock } = this.#deps;
    if (loop.ended) {
      puller.stop();
      return;
    }
    const { config, leader, role } = loop.status;
    if (role !== "leader" && !isInNewConfig(config, this.#self)) {
      puller.start();
      return;
    }
    if (leader !== null) {
      this.#leaderlessSinceMs = null;
      puller.stop();
      return;
    }
    const now = clock.monotonicMs();
    this.#leaderlessSinceMs ??= now;
    if (now - this.#leaderlessSinceMs >= LEADERLESS_MS) puller.start();
  }
}

function isInNewConfig({ voters, learners }: VoterConfig, self: MemberId): boolean {
  return voters.includes(self) || learners.includes(self);
}
