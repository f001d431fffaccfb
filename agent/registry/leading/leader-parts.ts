import { AdminRequests } from "./admin-requests.ts";
import { DutyRunner } from "./duty-runner.ts";
import { LeadershipTransfer } from "./leadership-transfer.ts";
import { VoterKeeper } from "./voter-keeper.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Duty } from "#agent/ports/duties.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Transport } from "#agent/ports/transport.ts";
import type { StatusTracker } from "#agent/registry/following/status-tracker.ts";
import type { ConsensusLoop } from "#agent/registry/log/loop.ts";
import type { StateMachine } from "#agent/registry/state/apply.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { nameOf } from "#shared/registry/queries/members.ts";

/** Components that are active only on the leader. Every agent has them, since any may be elected. */
export interface LeaderParts {
  readonly duties: DutyRunner;
  readonly transfer: LeadershipTransfer;
  readonly requests: AdminRequests;
}

interface Deps {
  readonly loop: ConsensusLoop;
  readonly machine: StateMachine;
  readonly tracker: StatusTracker;
  readonly transport: Transport;
  readonly clock: Clock;
  readonly log: Log;
  readonly isAlive: (peer: MemberId) => boolean;
  readonly duties: readonly Duty[];
}

export function leaderParts(deps: Deps, options: { readonly deadVoterMs: number }): LeaderParts {
  const { machine, tracker, transport } = deps;
  const { self } = transport;
  const keeper = new VoterKeeper(deps, { ...options, self });
  const duties = new DutyRunner({ ...deps, keeper }, { self });
  const towardsLeader = {
    ...deps,
    leadership: () => tracker.leadership(),
    missing: () => tracker.missing(),
  };
  const transfer = new LeadershipTransfer(
    { ...towardsLeader, nameOf: (peer) => nameOf(machine.state, peer) },
    { self },
  );
  const requests = new AdminRequests({ ...towardsLeader, transfer, keeper, duties });
  return { duties, transfer, requests };
}
