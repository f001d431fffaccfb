import { isRunning, type InstanceView } from "#shared/instances/status-views.ts";
import { exitReasonOf, HOST_RESTARTED, type InstanceReport } from "#shared/model/instance-reports.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { HealthCheck } from "./health-check.ts";

// What the leader has seen of each node, and since when. All times are monotonic, and a new leader starts them over.

/** An instance's state, reduced to what matters for its node. `unready`: it runs, but does not pass its health check. */
type ObservedState = "runs" | "unready" | "down" | "broken" | "unheard" | "gone";

export interface NodeObservation {
  /** The node's instance, its host, installation and hold. The other fields start over when this or `work` changes. */
  readonly subject: string;
  readonly work: GroupNode["work"];
  readonly subjectSinceMs: number;
  readonly state: ObservedState;
  readonly stateSinceMs: number;
  /** When the instance was first seen running, or failing to. Downloading its image does not count. */
  readonly firstRunMs: number | null;
  /** Since when the instance has been healthy without a crash. Clean exits do not interrupt that. */
  readonly healthySinceMs: number | null;
  /** When the instance last crashed, by its host's clock, and whether this leader saw that happen. */
  readonly crashedAt: number | null;
  readonly hasCrashed: boolean;
  readonly leavingSinceMs: number | null;
  readonly failedSinceMs: number | null;
  /** When its host was last seen rebooting. Null once the instance runs again. */
  readonly rebootSeenMs: number | null;
}

/** A node with what the leader knows of its instance. */
export interface NodeCondition {
  readonly node: GroupNode;
  readonly view: InstanceView | undefined;
  readonly check: HealthCheck | null;
  readonly seen: NodeObservation;
  /** Why a recovered cluster does not start the instance. That is no failure. */
  readonly hold?: string | undefined;
  /** Whether its agent may be restarting, its lease may last, or its host reboots. It must not be replaced yet. */
  readonly awaitsAgent: boolean;
  /** Whether its host has yet to start it, such as while it waits for its load balancer. That is no failure. */
  readonly awaitsHost: boolean;
}

export function observeNode(
  earlier: NodeObservation | undefined,
  node: GroupNode,
  {
    view,
    check,
    hold,
    isRebooting,
    nowMs,
  }: Pick<NodeCondition, "view" | "check" | "hold"> & { isRebooting: boolean; nowMs: number },
): NodeObservation {
  const subject = `${node.instance} ${view?.instance.term} ${view?.instance.installed} ${node.action} ${check?.id} ${hold !== undefined}`;
  const same = earlier?.subject === subject ? earlier : undefined;
  const known = same?.work === node.work ? same : undefined;
  // The time for which an instance was healthy during its start still counts once it is ready.
  const wasHealthySinceMs = (node.work === null && node.status === "active" ? same : known)?.healthySinceMs;
  const state = observedStateOf(node, view, check);
  const end = view?.report?.end;
  const isCrash = end !== undefined && end.code !== 0 && end.why !== HOST_RESTARTED;
  const crashedAt = isCrash ? end.at : (known?.crashedAt ?? null);
  const isNewCrash = known !== undefined && crashedAt !== known.crashedAt;
  const isHealthy = state === "runs" || (state === "down" && end?.code === 0);
  const hasRun = state === "runs" || state === "unready" || state === "broken";
  return {
    subject,
    work: node.work,
    subjectSinceMs: known?.subjectSinceMs ?? nowMs,
    state,
    stateSinceMs: known?.state === state ? known.stateSinceMs : nowMs,
    firstRunMs: known?.firstRunMs ?? (hasRun ? nowMs : null),
    healthySinceMs: isHealthy ? ((isNewCrash ? null : wasHealthySinceMs) ?? nowMs) : null,
    crashedAt,
    hasCrashed: isNewCrash || known?.hasCrashed === true,
    leavingSinceMs: node.leaving === null || node.isDrained ? null : (earlier?.leavingSinceMs ?? nowMs),
    failedSinceMs: node.status === "error" ? (earlier?.failedSinceMs ?? nowMs) : null,
    rebootSeenMs: isRebooting ? nowMs : state === "runs" ? null : (known?.rebootSeenMs ?? null),
  };
}

function observedStateOf(
  { work, operation }: GroupNode,
  view: InstanceView | undefined,
  check: HealthCheck | null,
): ObservedState {
  if (view === undefined) return "gone";
  const { report } = view;
  if (report === null) return "unheard";
  if (isRunning(view) !== true)
    return report.state === "failed" || report.state === "ended" ? "broken" : "down";
  // A process that is being stopped for a restart says nothing about the next one.
  if (report.state === "stopping" && work !== null && operation !== "stop") return "down";
  return check === null || healthOf(view, check)?.state === "passing" ? "runs" : "unready";
}

/** Returns the host's result of this very check, if it has one yet. */
export function healthOf(view: InstanceView | undefined, check: HealthCheck | null) {
  const health = view?.report?.health;
  return health?.check === check?.id ? health : undefined;
}

/** Whether an instance has exited with code 0, and its host does not restart it. */
export function hasFinished(report: InstanceReport | null | undefined): boolean {
  return report?.state === "ended" && report.end?.code === 0;
}

/** Describes an instance's last unrequested exit, with its last line of output. */
export function lastExitOf(view: InstanceView | undefined): string | null {
  const end = view?.report?.end;
  return end === undefined ? null : exitReasonOf(end);
}
