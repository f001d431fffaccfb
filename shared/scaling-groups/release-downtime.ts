import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { requestedLoss, type Loss } from "#shared/model/data-loss-warning.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import {
  isReconciled,
  isSameRelease,
  releaseOf,
  type ReconciledGroup,
} from "#shared/registry/queries/reconciled-groups.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { mountsNamedVolumes } from "#shared/registry/queries/instance-volumes.ts";
import { allocationRequestOf } from "./template-allocation-request.ts";
import { isBalanced } from "./effective-policies.ts";
import { HOLD_MS } from "./haproxy/holding.ts";
import { templateOf } from "./profile-instance-template.ts";
import { groupSpecOf } from "./reconciler/group-spec.ts";

// Finds the releases that leave a scaling group without a running instance for a while.

/** A group as it is before a forecast's commands. */
interface StoppingGroup {
  readonly old: ReconciledGroup;
  readonly nodes: readonly GroupNode[];
  readonly hasDisks: boolean;
}

/** Returns the groups in which a forecast's commands take an instance out of service before they create one. */
export function groupsStoppingFirst(
  state: Readonly<RegistryState>,
  all: readonly Command[],
): readonly StoppingGroup[] {
  const steps = all.filter((one) => one.type === "scalinggroup.step");
  return [...Map.groupBy(steps, ({ id }) => id)].flatMap(([id, own]) => {
    const old = state.scalingGroups.get(id);
    const first = own
      .flatMap(({ commands }) => commands)
      .find((one) => one.do === "create" || one.do === "drain");
    if (!isReconciled(old) || first?.do !== "drain") return [];
    const nodes = nodesOfCluster(state, id);
    return {
      old,
      nodes,
      hasDisks: nodes.some(({ instance }) => state.instances.get(instance)?.disks.length),
    };
  });
}

/** Returns a group's downtime, if it has any. `after` has the registry at the end of the forecast. */
export function releaseDowntime(after: ClusterView, { old, nodes, hasDisks }: StoppingGroup): Loss[] {
  const { registry } = after;
  const group = registry.scalingGroups.get(old.id);
  const profile = registry.profiles.get(group?.profile ?? "");
  if (!isReconciled(group) || profile === undefined || isSameRelease(releaseOf(old), releaseOf(group)))
    return [];
  const template = templateOf(after, profile);
  const { size, batch, surges } = groupSpecOf(registry, group, {
    template: typeof template === "string" ? null : template,
    nodes,
  });
  // A group that shrinks removes its surplus first, and still surges afterwards.
  if (size === 0 || batch < size || (surges && nodes.length > size)) return [];
  const request = typeof template === "string" ? null : allocationRequestOf(template, 0);
  const cause =
    hasDisks || (request?.disks.length ?? 0) > 0
      ? "two instances cannot share disks or their own volumes"
      : surges
        ? "no host has capacity for both"
        : group.desiredState.update.surge === undefined && request !== null && mountsNamedVolumes(request)
          ? "two instances would use its volume at once; if they can, set `update.surge`"
          : "`update.surge` is off";
  const order =
    size === 1
      ? "Its only instance stops before the new one starts"
      : "With this `update.batch`, all its instances stop before new ones start";
  const effect = isBalanced(registry, group) ? `, and its requests wait for up to ${HOLD_MS / 1000} s` : "";
  const text = `Downtime: scaling group ${group.name} is down until the release is ready${effect}. ${order}, because ${cause}.`;
  return [{ ...requestedLoss("uptime", text), isGroupDowntime: true }];
}
