import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { allocateReplica, type PlacementConstraints } from "./host-selection.ts";
import { canMigrate, migrationSteps, coldMoveSteps } from "./move-plans.ts";
import type { ClusterView } from "./cluster-view.ts";
import {
  isHostResponsive,
  catchUpStep,
  commands,
  refusedPlan,
  noHostFailure,
  hostOf,
  noCapacityFailure,
  unreachableFailure,
  instancePlan,
  type InstancePlan,
} from "./job-steps.ts";

/**
 * Which copy of mirrored disks is rebuilt from the other (Ganeti remote API: `replace-disks`): the primary's, the
 * replica in place, the replica on a new host, or only the replica's missing writes.
 */
export const REPLACE_DISKS_MODES = ["on_primary", "on_secondary", "new_secondary", "auto"] as const;
export type ReplaceDisksMode = (typeof REPLACE_DISKS_MODES)[number];

/** Plans rebuilding one copy of an instance's mirrored disks. A running instance keeps running. */
export function replaceDisks(
  view: ClusterView,
  instance: Instance,
  mode: ReplaceDisksMode,
  constraints: PlacementConstraints,
): InstancePlan {
  const { uuid, name, replica } = instance;
  const host = hostOf(view, instance);
  if (host === null) return noHostFailure(instance);
  if (!isHostResponsive(view, host)) return unreachableFailure(host);
  const rebuildSteps = (from: Member, to: Member): StepSpec[] => [
    commands({ type: "instance.mirror", uuid, to: to.peer }),
    catchUpStep(uuid, from),
  ];
  if (mode === "new_secondary") {
    const allocation = allocateReplica(view, instance, host, constraints);
    return allocation.host === null
      ? noCapacityFailure(name, allocation)
      : instancePlan(uuid, host, rebuildSteps(host, allocation.host), allocation.log);
  }
  const secondary = view.registry.members.get(replica?.host ?? "");
  if (secondary === undefined) {
    const reason = `the instance has no disk replica; create one with \`muster instances replica ${name} --to HOST\``;
    return refusedPlan(`replace the disks of ${name}`, reason);
  }
  if (!isHostResponsive(view, secondary)) return unreachableFailure(secondary);
  if (mode === "auto") return instancePlan(uuid, host, [catchUpStep(uuid, host)]);
  if (mode === "on_secondary") return instancePlan(uuid, host, rebuildSteps(host, secondary));
  const moveSteps = (from: Member, to: Member): StepSpec[] =>
    canMigrate(view, instance)
      ? migrationSteps(instance, { from, to, mode: "live" })
      : coldMoveSteps(view, instance, to);
  const steps = [
    catchUpStep(uuid, host),
    ...moveSteps(host, secondary),
    ...rebuildSteps(secondary, host),
    ...moveSteps(secondary, host),
    catchUpStep(uuid, host),
  ];
  return instancePlan(uuid, host, steps, [
    `the instance moves to ${secondary.name} while its disks are replaced`,
  ]);
}
