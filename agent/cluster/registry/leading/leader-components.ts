import { AdminRequests } from "./voter-admin-requests.ts";
import { ControllerRunner } from "./controller-runner.ts";
import { LeadershipTransfer } from "./leadership-transfer.ts";
import { VoterReconciler } from "./voter-reconciler.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Controller } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { StatusTracker } from "#agent/cluster/registry/following/consensus-status-tracker.ts";
import type { ConsensusLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import type { StateMachine } from "#agent/cluster/registry/state/state-machine.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { isInService, nameOf } from "#shared/registry/queries/members.ts";

/** Components that are active only on the leader. Every agent has them, since any may be elected. */
export interface LeaderComponents {
  readonly controllers: ControllerRunner;
  readonly transfer: LeadershipTransfer;
  readonly requests: AdminRequests;
}

interface Deps {
  readonly loop: ConsensusLoop;
  readonly machine: StateMachine;
  readonly leadership: StatusTracker["leadership"];
  readonly missing: StatusTracker["missing"];
  readonly transport: Transport;
  readonly clock: Clock;
  readonly log: Log;
  readonly isAlive: (peer: MemberId) => boolean;
  readonly controllers: readonly Controller[];
}

export function createLeaderComponents(
  deps: Deps,
  options: { readonly deadVoterMs: number },
): LeaderComponents {
  const { machine, transport } = deps;
  const { self } = transport;
  const voterReconciler = new VoterReconciler(deps, { ...options, self });
  const controllers = new ControllerRunner({ ...deps, voterReconciler }, { self });
  const transfer = new LeadershipTransfer(
    {
      ...deps,
      nameOf: (peer) => nameOf(machine.state, peer),
      isInService: (peer) => isInService(machine.state, peer),
    },
    { self },
  );
  const requests = new AdminRequests({ ...deps, transfer, voterReconciler, controllers });
  return { controllers, transfer, requests };
}
