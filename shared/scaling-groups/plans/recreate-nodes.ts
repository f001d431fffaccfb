import { isPreparable, PREPARE_IMAGE_TASK } from "#shared/instances/image-preparation.ts";
import { DISK_TASK_TIMEOUT_MS } from "#shared/instances/job-steps.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Profile } from "#shared/registry/records/profile-and-policy.ts";
import type { PlanContext } from "./action-steps.ts";
import { assignPlacements, planInPlace, planReplacementInstances } from "./new-node-instances.ts";

/**
 * Returns the commands that recreate the instances of each batch from a profile. An update keeps a node on its host if
 * there is capacity, which preserves the cluster's spread. The other nodes of all batches are placed together, in their
 * current region and zone if possible: placed batch by batch, all would get the same host.
 */
export function recreateCommands(
  { clusterView, action }: PlanContext,
  batches: readonly (readonly GroupNode[])[],
  { profile, work }: { readonly profile: Profile; readonly work: "update" | "recover" },
): readonly (readonly Command[])[] {
  const placements = new Map(
    work === "update" ? batches.flatMap((batch) => planInPlace(clusterView, profile, batch)) : [],
  );
  const moving = batches.flat().filter(({ id }) => !placements.has(id));
  for (const group of Map.groupBy(moving, ({ region, zone }) => `${region} ${zone}`).values()) {
    const growth = planReplacementInstances(clusterView, profile, group);
    if (typeof growth !== "string")
      for (const [id, placement] of assignPlacements(growth, group)) placements.set(id, placement);
  }
  // No other host may have the fixed port free that a node's old instance holds.
  const homeless = moving.filter(({ id }) => placements.get(id)?.place.host === null);
  for (const [id, placement] of planInPlace(clusterView, profile, homeless)) placements.set(id, placement);
  return batches.map((batch) => {
    const placed = batch.flatMap(({ id }) => {
      const placement = placements.get(id);
      return placement === undefined ? [] : [{ id, ...placement }];
    });
    const [first] = placed;
    if (first === undefined) return [];
    const nodes = [...Map.groupBy(placed, ({ place }) => place)].map(([place, same]) => ({
      ids: same.map(({ id }) => id),
      place,
    }));
    return [
      { type: "elasticnode.recreate", nodes, action, work, template: first.template, profile: profile.id },
    ];
  });
}

/**
 * Has the hosts of an update's new instances prepare their image. A failure is left to the new instances, since the
 * action undoes an update only for those.
 */
export function preparationSteps(
  { clusterView: { registry } }: PlanContext,
  all: readonly Command[],
): readonly StepSpec[] {
  const recreations = all.filter((one) => one.type === "elasticnode.recreate");
  const { template } = recreations[0] ?? {};
  if (template === undefined || !isPreparable(registry, template)) return [];
  const hosts = new Set(recreations.flatMap(({ nodes }) => nodes.flatMap(({ place }) => place.host ?? [])));
  const tasks = [...hosts].map((peer) => ({ peer, params: { image: template.system } }));
  return tasks.length === 0
    ? []
    : [{ do: "hosts", work: PREPARE_IMAGE_TASK, tasks, timeout_ms: DISK_TASK_TIMEOUT_MS, lenient: true }];
}
