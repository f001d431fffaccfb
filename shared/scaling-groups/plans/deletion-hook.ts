import { liveReportOf } from "#shared/instances/cluster-view.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { DeletionHook } from "#shared/scaling-groups/effective-policies.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";
import { commands, type PlanContext } from "./action-steps.ts";

/** Name of the host task that notifies a webhook of nodes about to be removed. */
export const DELETION_HOOK_TASK = "elastic.tell";
/** Bounds on how long webhook delivery is retried. */
const WEBHOOK_TIMEOUT_S = { min: 10, max: 60 };

export type DeletionHookParams = {
  readonly cluster: string;
  readonly action: string;
};

/** Returns steps that hold nodes before removal until a client releases them or the hook times out. */
export function deletionHookSteps(
  { clusterView, action, random }: PlanContext,
  { id }: Pick<ScalingGroup, "id">,
  removal: { readonly nodes: readonly string[]; readonly destroys: boolean; readonly hook: DeletionHook },
): readonly StepSpec[] {
  const { nodes, destroys } = removal;
  const { url, timeoutS } = removal.hook;
  const callers = [...clusterView.registry.members.keys()].filter(
    (peer) => liveReportOf(clusterView, peer) !== null,
  );
  const params: DeletionHookParams = { cluster: id, action };
  const notifyStep: StepSpec = {
    do: "hosts",
    work: DELETION_HOOK_TASK,
    timeout_ms: Math.min(Math.max(timeoutS, WEBHOOK_TIMEOUT_S.min), WEBHOOK_TIMEOUT_S.max) * 1000,
    lenient: true,
    tasks: callers.length === 0 ? [] : [{ peer: random.pick(callers), params: { ...params } }],
  };
  return [
    commands({ type: "elasticcluster.hold", id, action, nodes: [...nodes], destroys }),
    ...(url === null || notifyStep.tasks.length === 0 ? [] : [notifyStep]),
    {
      do: "until",
      conditions: [{ topic: SCALING_GROUPS_TOPIC, id, is: { field: "waiting", in: [0], or_gone: true } }],
      timeout_ms: Math.max(1, timeoutS * 1000),
      lenient: true,
    },
    commands({ type: "elasticcluster.let_go", id, action }),
  ];
}
