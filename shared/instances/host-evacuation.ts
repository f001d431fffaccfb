import type { OperationPlan } from "#shared/jobs/operation-plan.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import type { ClusterView } from "./cluster-view.ts";
import type { InstancePlan } from "./job-steps.ts";
import { planOnLeader, type PlacementRequest } from "./leader-placement-steps.ts";
import { canMigrate, type MigrationMode } from "./move-plans.ts";

// Turns the plan for emptying a host into one operation per instance, each of which becomes a job of its own.

interface Move {
  readonly instance: Instance;
  readonly work: Pick<InstancePlan, "host">;
}

type MoveName = "OP_INSTANCE_MIGRATE" | "OP_INSTANCE_FAILOVER";

interface MoveOptions {
  readonly where: PlacementRequest;
  readonly migration: MigrationMode;
  /** The operation's name for an instance that must restart to move. */
  readonly restartName: MoveName;
  /** The host to leave. An instance that has left it meanwhile does not move again. */
  readonly from?: MemberId;
}

/** The leader places the instance again, and prefers the planned host. An instance that fits nowhere fails there. */
export function moveOperation(
  view: ClusterView,
  { instance, work: { host } }: Move,
  { where, migration, restartName, from }: MoveOptions,
): OperationPlan<MoveName> {
  const migrates = canMigrate(view, instance);
  return {
    name: migrates ? "OP_INSTANCE_MIGRATE" : restartName,
    params: { instance_name: instance.name, ...(host && { target_node: host.name }) },
    ...planOnLeader({
      what: "move_instance",
      instance: instance.uuid,
      where: { ...where, ...(host && { likely: host.peer }) },
      ...(migrates && { migration }),
      ...(from !== undefined && { from }),
    }),
    result: null,
  };
}

/** The log of the job that lists the moves. */
export function movesLog(moves: readonly Move[]): string[] {
  return moves.flatMap(({ instance, work: { host } }) =>
    host === null ? [] : ` - INFO: moving ${instance.name} to ${host.name}`,
  );
}
