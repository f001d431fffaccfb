import { effectivePolicies, isBalanced } from "#shared/scaling-groups/effective-policies.ts";
import { fixedPortOf } from "#shared/instances/fixed-ports.ts";
import { allocationRequestOf } from "#shared/scaling-groups/template-allocation-request.ts";
import { batchSizeOf } from "#shared/scaling-groups/update-batches.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { behaviorOf } from "#shared/registry/queries/group-behavior.ts";
import {
  defaultBatchOf,
  isSameRelease,
  releaseOf,
  type ReconciledGroup,
} from "#shared/registry/queries/reconciled-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { NodeTemplate } from "#shared/registry/records/instance-template.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { STEP_SIZE, type GroupSpec } from "./reconcile-group.ts";
import { updateTimingOf } from "#shared/scaling-groups/update-timing.ts";
import { stopsFirst } from "#shared/registry/level-6/readers.ts";
import { mountsNamedVolumes } from "#shared/registry/queries/instance-volumes.ts";

/** A failed instance is healed after the first time, which doubles with each attempt until all are healthy. */
const HEAL_AFTER_MS = { first: 5000, max: 600_000 };
const RECOVERIES = { RECREATE: "replace", REBOOT: "restart", REBUILD: "rebuild" } as const;

/** Folds a group's settings, its policies and their defaults into one spec. `template` is null if it is not known now. */
export function groupSpecOf(
  registry: Readonly<RegistryState>,
  group: ReconciledGroup,
  { template, nodes }: { readonly template: NodeTemplate | null; readonly nodes: readonly GroupNode[] },
): GroupSpec {
  const { desired: size, desiredState } = group;
  const { update, rollout, stable, retries, waiting } = desiredState;
  const { health } = effectivePolicies(registry, group);
  const request = template && allocationRequestOf(template, 0);
  const hasDisks =
    (request?.disks.length ?? 0) > 0 ||
    nodes.some(({ instance }) => registry.instances.get(instance)?.disks.length);
  // Without a load balancer, a single instance may rely on being the only one, and clients rely on a fixed port's host.
  const hasFixedPort = request !== null && fixedPortOf(request) !== null;
  // A volume's only user may rely on that too, with or without a load balancer.
  const isOnlyUser = size <= 1 && request !== null && mountsNamedVolumes(request);
  const mayOverlap =
    !isOnlyUser && (isBalanced(registry, group) || (size > 1 && !hasFixedPort && !stopsFirst(desiredState)));
  const isReturning = isSameRelease(releaseOf(group), stable);
  const backoff = backoffMs(retries, HEAL_AFTER_MS.first, HEAL_AFTER_MS.max);
  const autoReplaces = behaviorOf(group).auto_replace;
  // A release that is still unproven may itself be the cause. A health policy says by itself what is done.
  const waitsIfAllFail =
    desiredState.whenAllUnhealthy !== "replace" && size > 1 && isReturning && autoReplaces && health === null;
  return {
    size,
    batch: batchOf(registry, group),
    stepSize: STEP_SIZE,
    // A second instance would serve from empty disks, and what clients wrote to the first would be deleted with it.
    surges: !hasDisks && (update.surge ?? mayOverlap),
    autoReplaces,
    recovery: health && RECOVERIES[health.recovery],
    healAfterMs: waiting.length > 0 ? HEAL_AFTER_MS.first : backoff,
    recoveryMs: waitsIfAllFail ? updateTimingOf(registry, group).startS * 1000 : null,
    gracePeriodMs: (health?.gracePeriodS ?? 0) * 1000,
    rollout: rollout && (isReturning ? "rolling_back" : "rolling_out"),
  };
}

/** How many of a group's instances are replaced or moved at a time. */
export function batchOf(registry: Readonly<RegistryState>, group: ReconciledGroup): number {
  const { desired: size, desiredState } = group;
  const { batches } = effectivePolicies(registry, group);
  return desiredState.update.batch ?? (batches === null ? defaultBatchOf(size) : batchSizeOf(size, batches));
}
