import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { endOfWait, isMarked } from "#shared/registry/queries/awaited-data.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { holdOf } from "#shared/registry/queries/held-workloads.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { ClusterView } from "./cluster-view.ts";
import { commands, hostOf, instancePlan, type InstancePlan } from "./job-steps.ts";
import { startInstance } from "./operation-plans.ts";

// A user's own start of a workload. Unlike a start within a restore or a manifest, it lifts a rehearsal's hold.

export interface StartOptions {
  /** Ends the wait for data that a recovery has not brought back. */
  readonly withoutData?: boolean | undefined;
}

export function startByName(view: ClusterView, instance: Instance, options: StartOptions = {}): InstancePlan {
  const { uuid } = instance;
  const lifting = liftingSteps(view.registry, uuid, [instance], options);
  // A held instance may have no host yet. It starts once it has one.
  if (hostOf(view, instance) === null && holdOf(view.registry, instance) !== null)
    return instancePlan(uuid, null, [...lifting, commands({ type: "instance.start", uuid })]);
  const plan = startInstance(view, instance);
  return { ...plan, steps: [...lifting, ...plan.steps] };
}

export function groupStartSteps(
  registry: Readonly<RegistryState>,
  { id }: ScalingGroup,
  options: StartOptions,
): readonly StepSpec[] {
  const instances = nodesOfCluster(registry, id).flatMap(
    (node) => registry.instances.get(node.instance) ?? [],
  );
  return liftingSteps(registry, id, instances, options);
}

function liftingSteps(
  registry: Readonly<RegistryState>,
  id: string,
  instances: readonly Instance[],
  { withoutData = false }: StartOptions,
): readonly StepSpec[] {
  const all: Command[] = [
    ...(isRehearsal(registry) ? [{ type: "rehearsal.start", id } as const] : []),
    ...instances.filter((one) => withoutData && isMarked(one)).map(endOfWait),
  ];
  return all.length === 0 ? [] : [commands(...all)];
}
