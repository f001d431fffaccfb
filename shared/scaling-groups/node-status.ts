import { isRebooting, liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import { instanceViews, isRunning, type InstanceView } from "#shared/instances/status-views.ts";
import { INSTANCE_LEASE_MS, REBOOT_MS_MAX } from "#shared/lib/limits.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { isAwaitedBy, isLeaving, isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import { healthCheckOf, type HealthCheck } from "./health-check.ts";
import {
  hasFinished,
  healthOf,
  lastExitOf,
  observeNode,
  type NodeObservation,
  type NodeCondition,
} from "./node-observations.ts";
import { unhealthyResult, healthyResult } from "#shared/scaling-groups/plans/cluster-actions.ts";
import { probationMsOf } from "#shared/scaling-groups/reconciler/probation.ts";
import { updateTimingOf } from "./update-timing.ts";
import { needsFence } from "#shared/registry/queries/fencing.ts";
import { describeHold, holdOf } from "#shared/registry/queries/held-workloads.ts";
import { groupStopTimeoutOf } from "#shared/registry/queries/stop-timeouts.ts";

// The readiness rule of all scaling groups: a node is active while its instance runs and passes its health check.

/** A restarted instance must be seen running for this long, since earlier reports may be of the old process. */
const STEADY_MS = 1500;
/** A non-running instance counts as failed after this long, although its host may still be retrying. */
const FAILED_MS = 3000;
/** Time after which a non-running node fails if its action was canceled or timed out. */
const ABANDONED_MS = 30_000;
/** How long after its host's reboot an instance is left alone to start. */
const AFTER_REBOOT_MS = 60_000;

/** Returns whether a leaving node may still have requests at one of its cluster's load balancers. Never waits. */
export type HasRequests = (cluster: ScalingGroup, node: GroupNode) => boolean;

/** Senlin's actions that act on a node's failed health check. */
const PROBED_ACTIONS = ["CLUSTER_UPDATE", "NODE_MOVE"];

interface EvaluationOptions {
  readonly nowMs: number;
  /** IDs of the actions in progress. */
  readonly live: ReadonlySet<string>;
  /** If omitted, no instance has requests. */
  readonly hasRequests?: HasRequests | undefined;
}

export interface NodeUpdates {
  /** Whether the group nodes must be evaluated again, as elapsed time alone may change the result. */
  readonly needsRecheck: boolean;
  readonly finished: CommandOf<"elasticnode.finished">["nodes"];
  readonly found: CommandOf<"elasticnode.found">["nodes"];
  readonly drained: CommandOf<"elasticnode.drained">["nodes"];
  readonly conditions: ReadonlyMap<string, NodeCondition>;
}

/**
 * Determines which group nodes have finished their pending work, changed status or lost their last request. The
 * caller retains `observations` between calls.
 */
export function evaluateNodes(
  clusterView: ClusterView,
  observations: Map<string, NodeObservation>,
  options: EvaluationOptions,
): NodeUpdates {
  const { registry } = clusterView;
  const conditions = observeNodes(clusterView, observations, options.nowMs);
  const probationMs = probationMsOf(registry, conditions.values());
  const finished: NodeUpdates["finished"] = [];
  const found: NodeUpdates["found"] = [];
  const drained: NodeUpdates["drained"] = [];
  let needsRecheck = false;
  for (const condition of conditions.values()) {
    const { node, view, seen } = condition;
    const { id, instance, leavingAt = 0 } = node;
    const port = view?.report?.port;
    const portField = port === undefined ? {} : { port };
    if (
      node.work !== null ||
      node.status !== "active" ||
      seen.state !== "runs" ||
      seen.leavingSinceMs !== null
    )
      needsRecheck = true;
    if (isNewlyDrained(registry, condition, options)) drained.push({ id, since: leavingAt });
    if (node.work !== null) {
      const failure = workFailureOf(registry, condition, { ...options, probationMs: probationMs(condition) });
      if (failure !== undefined) finished.push({ id, instance, failure, ...portField });
      continue;
    }
    // A node that failed its health check still runs. It must not count as recovered before the action has seen that.
    if (isFailureUnseen(registry, node)) continue;
    if (node.hasFailedWork && options.nowMs - (seen.healthySinceMs ?? options.nowMs) < probationMs(condition))
      continue;
    const update = idleStatusOf(condition, options.nowMs);
    const hasPortChanged = seen.state === "runs" && port !== undefined && port !== node.port;
    if (update !== null && (update.status !== node.status || hasPortChanged))
      found.push({ ...update, ...portField });
  }
  return { finished, found, drained, conditions, needsRecheck };
}

function observeNodes(clusterView: ClusterView, observations: Map<string, NodeObservation>, nowMs: number) {
  const { registry, membership } = clusterView;
  const { groupNodes } = registry;
  for (const id of observations.keys()) if (!groupNodes.has(id)) observations.delete(id);
  const views = new Map(
    instanceViews(clusterView, [...registry.instances.values()]).map((view) => [view.instance.uuid, view]),
  );
  /** The health checks by cluster and profile. */
  const checks = new Map<string | null, Map<string, HealthCheck | null>>();
  const conditions = new Map<string, NodeCondition>();
  for (const node of groupNodes.values()) {
    const view = views.get(node.instance);
    let own = checks.get(node.cluster);
    if (own === undefined) checks.set(node.cluster, (own = new Map()));
    if (!own.has(node.profile)) own.set(node.profile, healthCheckOf(registry, node));
    const check = view !== undefined && canBeChecked(view) ? (own.get(node.profile) ?? null) : null;
    const peer = view?.host?.peer;
    const reboots = peer !== undefined && isRebooting(clusterView, peer);
    const held = view !== undefined && isRunning(view) !== true ? holdOf(registry, view.instance) : null;
    const hold = held === null ? undefined : `The instance ${describeHold(held)}.`;
    const seen = observeNode(observations.get(node.id), node, {
      view,
      check,
      hold,
      isRebooting: reboots,
      nowMs,
    });
    observations.set(node.id, seen);
    const awaitsReboot = reboots
      ? seen.state === "unheard" && nowMs - seen.stateSinceMs < REBOOT_MS_MAX
      : nowMs - (seen.rebootSeenMs ?? -Infinity) < AFTER_REBOOT_MS;
    const isBrieflySilent = seen.state === "unheard" && nowMs - seen.stateSinceMs < INSTANCE_LEASE_MS;
    // A native group's fenced instance may run until its lease ends, even if its host is declared dead.
    const isFenced =
      isBrieflySilent &&
      view !== undefined &&
      isReconciled(registry.scalingGroups.get(node.cluster ?? "")) &&
      needsFence(registry, view.instance);
    const awaitsAgent =
      isBrieflySilent && peer !== undefined && (isFenced || membership.view(peer).liveness !== "dead");
    const awaitsHost = view !== undefined && isDelayedByHost(clusterView, { node, view, seen }, nowMs);
    conditions.set(node.id, {
      node,
      view,
      check,
      seen,
      hold,
      awaitsHost,
      awaitsAgent: awaitsAgent || awaitsReboot,
    });
  }
  return conditions;
}

/** Whether a host that responds has not started an instance, or not reported it. It gets the group's timeout for that. */
function isDelayedByHost(
  clusterView: ClusterView,
  { node, view, seen }: Pick<NodeCondition, "node" | "seen"> & { readonly view: InstanceView },
  nowMs: number,
): boolean {
  const { instance, report } = view;
  if (instance.wanted !== "up" || instance.deleting || instance.host === null) return false;
  const isPending =
    report === null
      ? liveReportOf(clusterView, instance.host) !== null
      : report.state === "starting" || report.state === "making";
  if (!isPending) return false;
  const { timeoutS = 0 } = clusterView.registry.scalingGroups.get(node.cluster ?? "") ?? {};
  return nowMs - seen.stateSinceMs < timeoutS * 1000;
}

/** A running instance that has no port on its host, such as a VM, has nothing to check. */
function canBeChecked({ instance, report }: InstanceView): boolean {
  return instance.kind !== "fake" && !(report?.state === "up" && report.port === undefined);
}

type Registry = ClusterView["registry"];

function isNewlyDrained(
  registry: Registry,
  { node, seen }: NodeCondition,
  { nowMs, hasRequests }: EvaluationOptions,
) {
  const cluster = registry.scalingGroups.get(node.cluster ?? "");
  if (seen.leavingSinceMs === null) return false;
  if (cluster === undefined || !isLeaving(cluster, node)) return false;
  const isOverdue = nowMs - seen.leavingSinceMs >= updateTimingOf(registry, cluster).drainS * 1000;
  return isOverdue || hasRequests?.(cluster, node) !== true;
}

/** Returns why a group node's pending work failed, null if it succeeded, or undefined if still in progress. */
function workFailureOf(
  registry: Registry,
  condition: NodeCondition,
  options: EvaluationOptions & { readonly probationMs: number },
): string | null | undefined {
  const { node, view, seen } = condition;
  const { nowMs, live, probationMs } = options;
  const { work, operation } = node;
  const { state } = seen;
  const forMs = nowMs - seen.stateSinceMs;
  if (work === "delete") return state === "gone" ? null : undefined;
  if (state === "gone") return "The instance was deleted.";
  if (operation === "stop") return state === "down" || state === "broken" ? null : undefined;
  const keepsInstance = operation !== null && operation !== "recreate";
  const healthyMs = nowMs - (seen.healthySinceMs ?? nowMs);
  if (state === "runs" && healthyMs >= probationMs && (!keepsInstance || forMs >= STEADY_MS)) return null;
  const cluster = registry.scalingGroups.get(node.cluster ?? "");
  if (condition.hold !== undefined) return isReconciled(cluster) ? undefined : condition.hold;
  if (state === "broken" && forMs >= FAILED_MS) {
    // A worker may finish before its probation ends. An instance with a health check must serve instead.
    const isDone = isReconciled(cluster) && condition.check === null && hasFinished(view?.report);
    return isDone ? null : view?.report?.why || "The instance exited unexpectedly.";
  }
  const overdue = cluster === undefined ? undefined : overdueReason(registry, cluster, condition, options);
  if (overdue !== undefined || isReconciled(cluster)) return overdue;
  const isAbandoned = !live.has(node.action) && forMs >= ABANDONED_MS;
  return isAbandoned && state !== "runs" && state !== "unready" ? "The instance is not running." : undefined;
}

/** Returns why a starting instance has had its time, or undefined if it has not. */
function overdueReason(
  registry: Registry,
  cluster: ScalingGroup,
  { view, check, seen }: NodeCondition,
  { nowMs, probationMs }: { readonly nowMs: number; readonly probationMs: number },
): string | undefined {
  const { startS } = updateTimingOf(registry, cluster, healthOf(view, check));
  const ranMs = nowMs - (seen.firstRunMs ?? nowMs);
  const crash = seen.hasCrashed ? lastExitOf(view) : null;
  const isOverdue =
    seen.state === "unready"
      ? ranMs >= startS * 1000
      : crash !== null && ranMs >= startS * 1000 + probationMs;
  if (isOverdue && crash !== null) return `The instance does not stay up: ${crash}`;
  if (isOverdue)
    return `The health check did not pass within ${startS} s: ${healthOf(view, check)?.why ?? "no response yet"}`;
  if (!isReconciled(cluster)) return undefined;
  // A restart stops the instance first.
  const stopS = groupStopTimeoutOf(registry, cluster) ?? 0;
  const timeoutS = Math.max(cluster.timeoutS, stopS + startS + probationMs / 1000);
  return nowMs - seen.subjectSinceMs >= timeoutS * 1000
    ? `The instance did not start within ${timeoutS} s.`
    : undefined;
}

/** Whether a node has failed in an action that is still in progress, and that acts on that failure. */
export function isFailureUnseen(registry: Registry, node: GroupNode): boolean {
  const cluster = node.status === "error" ? registry.scalingGroups.get(node.cluster ?? "") : undefined;
  if (cluster === undefined) return false;
  return isAwaitedBy(cluster, node.action) ? node.hasFailedWork === true : isInProbedAction(registry, node);
}

function isInProbedAction(registry: Registry, node: GroupNode): boolean {
  const { action, actionName = "" } = registry.scalingGroups.get(node.cluster ?? "") ?? {};
  return action === node.action && PROBED_ACTIONS.includes(actionName);
}

function idleStatusOf({ node, view, check, seen, hold, awaitsHost }: NodeCondition, nowMs: number) {
  const { id, status } = node;
  if (hold !== undefined) return unhealthyResult(id, "warning");
  if (seen.state === "runs") return healthyResult(id);
  const health = healthOf(view, check);
  // Without a result yet, or without continuous checks, a running instance stays as it is recorded.
  if (seen.state === "unready" && (health === undefined || !check?.isContinuous))
    return status === "warning" ? unhealthyResult(id) : null;
  if (seen.state === "unready" && (health?.state === "failing" || nowMs - seen.stateSinceMs >= FAILED_MS))
    return { ...unhealthyResult(id), reason: `The health check fails: ${health?.why}` };
  if (nowMs - seen.stateSinceMs < FAILED_MS) return null;
  // An instance without a report may run, and load balancers only try those that have the status `error`.
  if (awaitsHost && seen.state === "down")
    return { ...unhealthyResult(id, "warning"), reason: "The instance waits for its host to start it." };
  // A deliberately stopped instance is a warning, not an error.
  return unhealthyResult(id, view === undefined || view.instance.wanted === "up" ? "error" : "warning");
}
