import { whyNoFailover } from "#shared/instances/failover.ts";
import { isRunning, type InstanceView } from "#shared/instances/status-views.ts";
import {
  hasFinished,
  healthOf,
  lastExitOf,
  type NodeCondition,
} from "#shared/scaling-groups/node-observations.ts";
import { nodeReasonOf } from "#shared/scaling-groups/plain-reasons.ts";
import { updateTimingOf } from "#shared/scaling-groups/update-timing.ts";
import {
  isAwaitedBy,
  isSameRelease,
  releaseOf,
  type ReconciledGroup,
} from "#shared/registry/queries/reconciled-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import type { GroupSpec, NodeState } from "./reconcile-group.ts";
import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import { incomingImageOf, nextImageOf } from "#shared/scaling-groups/next-image.ts";
import type { CheckHistory } from "./common-failure.ts";

// Describes a group's nodes as the states that the reconciler compares with its spec.

type State = Readonly<RegistryState>;

/** An instance whose host has been down for this long has found no other. */
const FAILOVER_MS_MAX = 60_000;

/** Returns why a node does not run its group's desired release, or null if it does. */
export function outdatedBy(group: ReconciledGroup, node: GroupNode, instance: Instance | undefined) {
  if (node.profile !== group.profile && group.desiredState.rollout?.keepsProfiles !== true) return "update";
  const startedAt = instance === undefined ? Infinity : Math.max(instance.installed, instance.restarted);
  return startedAt < group.desiredState.since ? "restart" : null;
}

/** Describes a node by the registry alone, as if its recorded status were the whole truth. */
export function recordedNodeState(
  registry: State,
  group: ReconciledGroup,
  node: GroupNode,
  surges: boolean,
): NodeState {
  const { id, name, work, status, isSpare = false } = node;
  const instance = registry.instances.get(node.instance);
  const phase = phaseOf(group, node, instance);
  const outdated = group.desiredState.rollout === null ? null : outdatedBy(group, node, instance);
  // A restart leaves alone what a user has stopped.
  const isExempt = outdated === "restart" && phase === "serving" && instance?.wanted !== "up";
  const renewal = outdated === null || isExempt ? null : surges ? "update" : outdated;
  // `recover` spares an instance that has recovered by itself before its turn.
  const owed = node.due === "replace" && status === "active" && phase === "serving" ? undefined : node.due;
  return {
    id,
    name,
    health: work !== null ? "starting" : status === "active" ? "ready" : "stopped",
    failedForMs: 0,
    failure: nodeReasonOf(node),
    isRunning: instance?.wanted === "up",
    phase,
    due: node.move ? "move" : renewal === "update" && owed !== "replace" ? renewal : (owed ?? renewal),
    hasDisks: instance !== undefined && !instance.deleting && instance.disks.length > 0,
    isSpare,
    isAwaited: isAwaitedBy(group, node.action),
  };
}

function phaseOf(
  group: ReconciledGroup,
  node: GroupNode,
  instance: Instance | undefined,
): NodeState["phase"] {
  if (node.work === "delete") return "deleting";
  if (node.leaving !== group.id) return "serving";
  if (!node.isDrained) return "draining";
  return instance?.wanted === "up" ? "drained" : "stopped";
}

/** Describes a node with what the leader has seen of its instance. */
export function observedNodeState(
  clusterView: ClusterView,
  group: ReconciledGroup,
  condition: NodeCondition,
  { spec, nowMs, at }: { readonly spec: GroupSpec; readonly nowMs: number; readonly at: EpochMs },
): NodeState {
  const { registry } = clusterView;
  const { node, view, seen, awaitsAgent } = condition;
  const recorded = recordedNodeState(registry, group, node, spec.surges);
  const { rollout, stable } = group.desiredState;
  const isOnTrial = rollout !== null && !isSameRelease(releaseOf(group), stable) && recorded.due === null;
  const runs = view !== undefined && isRunning(view) === true;
  // An instance of a release on trial has failed with its first crash after it was ready.
  const hasCrashed = isOnTrial && recorded.isAwaited && node.work === null && seen.hasCrashed;
  const detail = view?.report?.why || (hasCrashed && lastExitOf(view));
  // A health policy also recovers an instance that has finished.
  const isRecovered =
    spec.recovery !== null && node.status === "error" && !recorded.isAwaited && hasFinished(view?.report);
  const health = hasCrashed || isRecovered ? "failed" : healthFrom(registry, group, condition, nowMs);
  const isInGracePeriod = group.action === null && at - (node.updatedAt ?? node.initAt) < spec.gracePeriodMs;
  return {
    ...recorded,
    health,
    failedForMs: isInGracePeriod ? 0 : nowMs - (seen.failedSinceMs ?? nowMs),
    failure: health === "stranded" ? "Its host does not respond." : detail || recorded.failure,
    isRunning: runs,
    ...checkHistoryOf(condition, nowMs),
    ...(view !== undefined &&
      health === "ready" &&
      recorded.phase === "serving" && {
        ...pendingImageOf(registry, view),
        ...preparationOf(clusterView, node, view),
      }),
    phase: recorded.phase === "stopped" && (runs || awaitsAgent) ? "stopping" : recorded.phase,
    // A new health check is tried on the instances that already run.
    isAwaited: recorded.isAwaited || (isOnTrial && rollout.hasMixedChecks),
  };
}

function checkHistoryOf({ view, check, seen }: NodeCondition, nowMs: number): Omit<CheckHistory, "id"> {
  const forMs = nowMs - seen.stateSinceMs;
  if (seen.state === "unready") return { failingForMs: forMs };
  return seen.state === "runs" && !healthOf(view, check)?.why ? { passingForMs: forMs } : {};
}

function pendingImageOf(registry: State, { instance, report }: InstanceView): Pick<NodeState, "nextImage"> {
  const image = nextImageOf(registry, instance);
  const result = report?.nextImage?.image === image ? report.nextImage : undefined;
  return image === null || result?.why === "" ? {} : { nextImage: { failure: result?.why ?? "" } };
}

function preparationOf(
  view: ClusterView,
  node: GroupNode,
  { instance }: InstanceView,
): Pick<NodeState, "preparation" | "nextImage"> {
  const image = incomingImageOf(view.registry, node);
  if (image === null) return {};
  const { preparesOn: asked } = node;
  const reports = asked === undefined ? [] : liveReportOf(view, asked)?.instances?.incomingImages;
  const { why } = reports?.find((one) => one.image === image) ?? {};
  return {
    preparation: { ready: [instance.host, why === "" ? (asked ?? null) : null], asked },
    ...(why && { nextImage: { failure: why } }),
  };
}

function healthFrom(
  registry: State,
  group: ReconciledGroup,
  { node, view, check, seen, awaitsAgent, awaitsHost }: NodeCondition,
  nowMs: number,
): NodeState["health"] {
  const { work, status } = node;
  const forMs = nowMs - seen.stateSinceMs;
  if (status === "active") return seen.state === "runs" ? "ready" : "unknown";
  if (view !== undefined && seen.state === "unheard" && !awaitsAgent && !awaitsHost) {
    const { instance } = view;
    const failsOver =
      instance.wanted === "up" && (!instance.made || whyNoFailover(registry, instance) === null);
    return failsOver && forMs < FAILOVER_MS_MAX ? "lost" : "stranded";
  }
  if (work !== null) return "starting";
  if (view === undefined || view.instance.deleting || node.hasFailedWork) return "failed";
  // A host keeps an instance `ended` if it has finished, or was stopped on purpose, such as for filling the disk.
  if (view.instance.wanted !== "up" || view.report?.state === "ended") return "stopped";
  if (awaitsAgent || seen.state === "runs") return "unknown";
  if (awaitsHost) return seen.state === "unheard" ? "unknown" : "starting";
  // After a failover, a reboot or a change of its check, an instance has as long as a new one.
  const health = healthOf(view, check);
  const isWarmingUp = seen.state === "down" || (seen.state === "unready" && health?.state !== "failing");
  return isWarmingUp && forMs < updateTimingOf(registry, group, health).startS * 1000 ? "starting" : "failed";
}
