import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { instanceViews, isRunning, type InstanceView } from "#shared/instances/status-views.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { INSTANCE_LEASE_MS } from "#shared/lib/limits.ts";
import { ROLLOUTS_SINCE } from "#shared/registry/records/elastic-cluster.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import { balancingOf } from "./effective-policies.ts";
import { unhealthyResult, healthyResult } from "./plans/cluster-actions.ts";

/** A restarted instance must be seen running for this long, since earlier reports may be of the old process. */
const STEADY_MS = 1500;
/** A non-running instance counts as failed after this long, although its host may still be retrying. */
const FAILED_MS = 3000;
/** Time after which a non-running node fails if its action was canceled or timed out. */
const ABANDONED_MS = 30_000;

/** An instance's state, reduced to what matters for its elastic node. */
type ObservedState = "runs" | "down" | "broken" | "unheard" | "gone";

/** The leader's latest observation of a node, and the monotonic time since which it has held. */
export interface NodeObservation {
  readonly what: string;
  readonly sinceMs: number;
}

/** Returns why a running instance fails its load balancer's health check, or null if it passes. Never waits. */
export type ProbeBackend = (
  node: ElasticNode,
  at: { readonly host: MemberId; readonly port: number },
) => string | null;

/** The actions that stop a serving node next, and so must know that the last one serves. */
const CHECKED_ACTIONS = ["CLUSTER_UPDATE", "NODE_MOVE"];

interface EvaluationOptions {
  readonly nowMs: number;
  /** IDs of the actions in progress. */
  readonly live: ReadonlySet<string>;
  /** If omitted, a running instance counts as healthy. */
  readonly probe?: ProbeBackend | undefined;
}

interface NodeUpdates {
  /** Whether the elastic nodes must be evaluated again, as elapsed time alone may change the result. */
  readonly needsRecheck: boolean;
  readonly finished: CommandOf<"elasticnode.finished">["nodes"];
  readonly found: CommandOf<"elasticnode.found">["nodes"];
  /** IDs of the nodes whose agent may be restarting. Their instances probably run, and must not be replaced yet. */
  readonly awaitingAgent: ReadonlySet<string>;
}

/**
 * Determines which elastic nodes have finished their pending work and which have changed status. The caller retains
 * `observations` between calls.
 */
export function evaluateNodes(
  clusterView: ClusterView,
  observations: Map<string, NodeObservation>,
  { nowMs, live, probe }: EvaluationOptions,
): NodeUpdates {
  const { registry } = clusterView;
  const { elasticNodes } = registry;
  for (const id of observations.keys()) if (!elasticNodes.has(id)) observations.delete(id);
  const views = new Map(instanceViews(clusterView).map((view) => [view.instance.uuid, view]));
  const finished: NodeUpdates["finished"] = [];
  const found: NodeUpdates["found"] = [];
  const awaitingAgent = new Set<string>();
  let needsRecheck = false;
  for (const node of elasticNodes.values()) {
    const view = views.get(node.instance);
    const observed = observedStateOf(view);
    const port = view?.report?.port;
    const portField = port === undefined ? {} : { port };
    const what = `${node.instance} ${node.work} ${node.action} ${observed}`;
    const known = observations.get(node.id);
    if (known?.what !== what) observations.set(node.id, { what, sinceMs: nowMs });
    const forMs = known?.what === what ? nowMs - known.sinceMs : 0;
    if (mayBeRestarting(clusterView, view, { observed, forMs })) awaitingAgent.add(node.id);
    if (node.work !== null || node.status !== "active" || observed !== "runs") needsRecheck = true;
    // A node that failed its health check still runs. It must not count as recovered before the action has seen that.
    if (node.work === null && node.status === "error" && isHealthChecked(registry, node)) continue;
    if (node.work === null) {
      const update = checkResultOf(node, { observed, forMs }, view?.instance.wanted === "up");
      const hasPortChanged = observed === "runs" && port !== undefined && port !== node.port;
      if (update !== null && (update.status !== node.status || hasPortChanged))
        found.push({ ...update, ...portField });
      continue;
    }
    const why = view?.report?.why ?? "";
    const ended = failureOf(node, { observed, forMs, why, isLive: live.has(node.action) });
    const isStarted = ended === null && observed === "runs";
    const failure =
      isStarted && view && probe ? healthFailureOf(clusterView, node, { view, forMs, probe }) : ended;
    if (failure !== undefined) finished.push({ id: node.id, instance: node.instance, failure, ...portField });
  }
  return { finished, found, awaitingAgent, needsRecheck };
}

/** Whether an instance's agent has been silent for no longer than a restart takes, and is not known to have failed. */
function mayBeRestarting(
  { membership }: ClusterView,
  view: InstanceView | undefined,
  { observed, forMs }: Observation,
): boolean {
  const peer = view?.host?.peer;
  if (peer === undefined || observed !== "unheard") return false;
  return forMs < INSTANCE_LEASE_MS && membership.view(peer).liveness !== "dead";
}

function observedStateOf(view: InstanceView | undefined): ObservedState {
  if (view === undefined) return "gone";
  if (isRunning(view) === true) return "runs";
  if (view.report === null) return "unheard";
  const { state } = view.report;
  return state === "failed" || state === "ended" ? "broken" : "down";
}

/** Returns why an elastic node's pending work failed, null if it succeeded, or undefined if still in progress. */
function failureOf(
  { work, operation }: ElasticNode,
  { observed, forMs, why, isLive }: Observation & { readonly why: string; readonly isLive: boolean },
): string | null | undefined {
  if (work === "delete") return observed === "gone" ? null : undefined;
  if (observed === "gone") return "The instance was deleted.";
  if (operation === "stop") return observed === "runs" || observed === "unheard" ? undefined : null;
  const keepsInstance = operation !== null && operation !== "recreate";
  if (observed === "runs" && (!keepsInstance || forMs >= STEADY_MS)) return null;
  if (observed === "broken" && forMs >= FAILED_MS)
    return why === "" ? "The instance exited unexpectedly." : why;
  if (observed !== "runs" && !isLive && forMs >= ABANDONED_MS) return "The instance is not running.";
  return undefined;
}

/** Whether the node was last started by one of `CHECKED_ACTIONS` that is still in progress. */
export function isHealthChecked(registry: ClusterView["registry"], node: ElasticNode): boolean {
  const { action, actionName = "" } = registry.elasticClusters.get(node.cluster ?? "") ?? {};
  return registry.level >= ROLLOUTS_SINCE && action === node.action && CHECKED_ACTIONS.includes(actionName);
}

/** Returns like `failureOf`, for a node whose instance has started. */
function healthFailureOf(
  { registry }: ClusterView,
  node: ElasticNode,
  {
    view,
    forMs,
    probe,
  }: { readonly view: InstanceView; readonly forMs: number; readonly probe: ProbeBackend },
): string | null | undefined {
  if (!isHealthChecked(registry, node)) return null;
  const [balancing, host, port] = [
    balancingOf(registry, node.cluster),
    view.instance.host,
    view.report?.port,
  ];
  if (balancing === null || host === null || port === undefined) return null;
  const failure = probe(node, { host, port });
  if (failure === null) return null;
  return forMs < balancing.startS * 1000
    ? undefined
    : `The health check did not pass within ${balancing.startS} s: ${failure}`;
}

interface Observation {
  readonly observed: ObservedState;
  readonly forMs: number;
}

function checkResultOf({ id }: ElasticNode, { observed, forMs }: Observation, shouldRun: boolean) {
  if (observed === "runs") return healthyResult(id);
  if (forMs < FAILED_MS) return null;
  // A deliberately stopped instance is a warning, not an error.
  return unhealthyResult(id, shouldRun || observed === "gone" ? "error" : "warning");
}
