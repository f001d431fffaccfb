import { entranceOf } from "#shared/elastic/backends.ts";
import type { StepWish } from "#shared/jobs/wish.ts";
import type { CommandOf } from "#shared/registry/commands.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import { commands, failing, type Ask } from "./action.ts";

type Binding = Pick<CommandOf<"elasticcluster.attach">, "policy" | "binding" | "enabled">;

/** Plans `CLUSTER_ATTACH_POLICY`. A cluster can have only one policy of each type, except scaling. */
export function attachPlan(
  { scene }: Pick<Ask, "scene">,
  { id, policies: bound }: ElasticCluster,
  wish: Binding,
): readonly StepWish[] {
  const { policies } = scene.registry;
  const policy = policies.get(wish.policy);
  if (policy === undefined) return failing(`The policy ${wish.policy} could not be found.`);
  const twin = bound.find((one) => {
    const type = policies.get(one.policy)?.type;
    return one.policy !== policy.id && type === policy.type && !type.startsWith("senlin.policy.scaling-");
  });
  if (twin !== undefined)
    return failing(
      `Only one policy of the type (${policy.type}) can be attached to a cluster, and ${twin.policy} is.`,
    );
  const entrance = entranceOf(scene, { id }, policy);
  if (typeof entrance === "string") return failing(entrance);
  const { binding, enabled } = wish;
  return [commands({ type: "elasticcluster.attach", id, binding, policy: policy.id, enabled, ...entrance })];
}
