import { resolveVipAddress } from "#shared/scaling-groups/balancer-backends.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { commands, failureSteps, type PlanContext } from "./action-steps.ts";

type Binding = Pick<CommandOf<"elasticcluster.attach">, "policy" | "binding" | "enabled">;

/** Plans `CLUSTER_ATTACH_POLICY`. A cluster can have only one policy of each type, except scaling. */
export function attachPlan(
  { clusterView }: Pick<PlanContext, "clusterView">,
  { id, policies: bound }: ScalingGroup,
  request: Binding,
): readonly StepSpec[] {
  const { policies } = clusterView.registry;
  const policy = policies.get(request.policy);
  if (policy === undefined) return failureSteps(`The policy ${request.policy} could not be found.`);
  const duplicate = bound.find((one) => {
    const type = policies.get(one.policy)?.type;
    return one.policy !== policy.id && type === policy.type && !type.startsWith("senlin.policy.scaling-");
  });
  if (duplicate !== undefined)
    return failureSteps(
      `Only one policy of type ${policy.type} can be attached to a scaling group; detach policy ${duplicate.policy} first.`,
    );
  const vip = resolveVipAddress(clusterView, { id }, policy);
  if (typeof vip === "string") return failureSteps(vip);
  const { binding, enabled } = request;
  return [commands({ type: "elasticcluster.attach", id, binding, policy: policy.id, enabled, ...vip })];
}
