import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { instanceViews, isRunning } from "#shared/instances/status-views.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { Command, CommandOf } from "#shared/registry/command-catalog.ts";
import { JOBS_RUNNING_MAX } from "#shared/registry/limits.ts";
import { whyAddressIsNeeded } from "#shared/registry/queries/addresses.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import { effectivePolicies, type HealthPolicy } from "#shared/scaling-groups/effective-policies.ts";
import { batchesOf } from "#shared/scaling-groups/update-batches.ts";
import {
  clusterSteps,
  commands,
  deleteNodeCommands,
  failureSteps,
  pauseSteps,
  type PlanContext,
  type ActionStart,
} from "./action-steps.ts";
import { withDraining } from "./load-balancer-drain.ts";
import { STANDALONE_PLACEMENT, growCommand, planNewInstances } from "./new-node-instances.ts";
import { preparationSteps, recreateCommands } from "./recreate-nodes.ts";
import { rolloutSteps } from "./rollout.ts";
import { namedRemovalSteps, policyFailure } from "./resize-actions.ts";
import { countedNodesOf } from "#shared/registry/queries/reconciled-groups.ts";
import { GROUP_NODES_TOPIC } from "#shared/registry/tables.ts";

/** Time limit for updated nodes to be active again before the next batch is updated. */
const STILL_ACTIVE_MS_MAX = 60_000;

/** Plans `CLUSTER_CREATE`: creates a new cluster's initial nodes. The cluster remains if that fails. */
export function initialNodesPlan(context: PlanContext, cluster: ScalingGroup): readonly StepSpec[] {
  const begin: ActionStart = { name: "CLUSTER_CREATE", status: "creating", reason: "Creation in progress" };
  const profile = context.clusterView.registry.profiles.get(cluster.profile);
  if (profile === undefined) return failureSteps(`The profile ${cluster.profile} could not be found.`);
  const growth = planNewInstances(context.clusterView, profile, cluster.desired, STANDALONE_PLACEMENT);
  if (typeof growth === "string") return failureSteps(growth);
  return clusterSteps(context, cluster, begin, [growCommand(cluster, growth)]);
}

/** Plans `CLUSTER_DELETE`, which preempts any action in progress. */
export function deletePlan(
  context: PlanContext,
  cluster: ScalingGroup,
  {
    isForced,
    evenIfUsed,
    retains,
  }: { readonly isForced: boolean; readonly evenIfUsed?: true; readonly retains?: true },
): readonly StepSpec[] {
  const name = "CLUSTER_DELETE";
  const inUse = evenIfUsed ? null : whyAddressIsNeeded(context.clusterView.registry, cluster);
  if (inUse !== null) return failureSteps(`The scaling group ${cluster.name} cannot be deleted: ${inUse}.`);
  const nodes = nodesOfCluster(context.clusterView.registry, cluster.id);
  const deletions = deleteNodeCommands(context, nodes, isForced, retains);
  const begin: ActionStart = { name, status: "deleting", reason: "Deletion in progress", force: true };
  const steps = clusterSteps(context, cluster, begin, [deletions]).slice(0, -1);
  return [...steps, commands({ type: "elasticcluster.delete", id: cluster.id })];
}

type Changes = Omit<
  CommandOf<"elasticcluster.set">,
  "type" | "id" | "min_size" | "max_size" | "desired_capacity"
>;

/** Without a batch policy, a rolling update has at most this many batches. */
const ROLLING_BATCHES = 4;
/** Long enough to detect a crash loop before the next batch of a rolling update. */
const ROLLING_PAUSE_S = 5;

interface Update {
  readonly changes: Changes;
  readonly profileOnly: boolean;
  /** Use batches even without a policy, and skip the nodes that already have the profile. */
  readonly rolling?: true;
}

/**
 * Plans `CLUSTER_UPDATE`. A new profile recreates the nodes' instances, in batches if a policy requires. That is a
 * rollout, unless a Senlin client updates a cluster without a load balancer.
 */
export function updatePlan(
  context: PlanContext,
  cluster: ScalingGroup,
  { changes, profileOnly, rolling }: Update,
): readonly StepSpec[] {
  const name = "CLUSTER_UPDATE";
  const { registry } = context.clusterView;
  const { id } = cluster;
  const begin: ActionStart = { name, status: "updating", reason: "Update in progress" };
  const noRename = whyNoRename(registry, cluster, changes.name ?? cluster.name);
  if (noRename !== null)
    return failureSteps(`The scaling group ${cluster.name} cannot be renamed: ${noRename}.`);
  const { profile: desired, ...others } = changes;
  const profile = desired === undefined ? undefined : registry.profiles.get(desired);
  const skipsUpdated = rolling || desired === cluster.profile;
  const nodes = nodesOfCluster(registry, id).filter((node) => !skipsUpdated || node.profile !== desired);
  if (profile === undefined || profileOnly || nodes.length === 0) {
    const set: Command = { type: "elasticcluster.set", id, ...changes };
    return clusterSteps(context, cluster, begin, [[set]]);
  }
  const maxSize = Math.ceil(nodes.length / ROLLING_BATCHES);
  const policies = effectivePolicies(registry, cluster);
  const isRollout = rolling || policies.balancing !== null;
  const batches =
    policies.batches ?? (isRollout ? { minInService: 0, maxSize, pauseS: ROLLING_PAUSE_S } : null);
  const groups = batches === null ? [nodes] : batchesOf(nodes, batches);
  const set: Command = { type: "elasticcluster.set", id, ...others };
  if (isRollout) {
    const start = [{ type: "elasticcluster.begin", id, action: context.action, ...begin } as const, set];
    return rolloutSteps(context, cluster, {
      profile,
      batches: groups,
      pauseS: batches?.pauseS ?? 0,
      begin: start,
    });
  }
  const [first = [], ...later] = recreateCommands(context, groups, { profile, work: "update" });
  const all = [[set, ...first], ...later];
  // If updated nodes fail, or are no longer running after the pause, the remaining nodes are not updated.
  const steps = clusterSteps(context, cluster, begin, all, (index) => [
    commands({ type: "elasticcluster.conclude", id }),
    ...pauseSteps(batches?.pauseS ?? 0),
    stillActive(groups.slice(0, index).flat()),
  ]);
  // Switch the cluster's profile last, so that future nodes only use one that has proven to work.
  const adoptProfile = commands({ type: "elasticcluster.set", id, profile: profile.id });
  const preparation = preparationSteps(context, all.flat());
  const opening = commands({ type: "elasticcluster.begin", id, action: context.action, ...begin }, set);
  const prepared =
    preparation.length === 0 ? steps : [opening, ...preparation, commands(...first), ...steps.slice(1)];
  return [...withDraining(context, cluster, prepared), adoptProfile];
}

/** An address leads to a name. */
function whyNoRename(registry: ClusterView["registry"], cluster: ScalingGroup, name: string): string | null {
  if (name === cluster.name || cluster.desiredState === undefined) return null;
  if (cluster.desiredState.https !== undefined) return "remove its https first";
  if (registry.addresses.has(name)) return `${name} is in use as an address`;
  return whyAddressIsNeeded(registry, cluster);
}

/**
 * Waits for the nodes updated so far (the latest, if there are many) to be active. Earlier batches are included because
 * a crash loop takes seconds to detect.
 */
function stillActive(nodes: readonly GroupNode[]): StepSpec {
  const conditions = nodes.slice(-JOBS_RUNNING_MAX).map(({ id }) => {
    const is = { field: "status", in: ["active"], never: ["error"], or_gone: true as const };
    return { topic: GROUP_NODES_TOPIC, id, is };
  });
  return { do: "until", conditions, timeout_ms: STILL_ACTIVE_MS_MAX };
}

/** Plans `CLUSTER_ADD_NODES`: adds nodes that belong to no cluster. */
export function addNodesPlan(
  context: PlanContext,
  cluster: ScalingGroup,
  nodes: readonly string[],
): readonly StepSpec[] {
  const name = "CLUSTER_ADD_NODES";
  const { id } = cluster;
  const desired = countedNodesOf(context.clusterView.registry, cluster).length + nodes.length;
  const begin: ActionStart = { name, status: "resizing", reason: "Adding instances" };
  const join: Command = { type: "elasticcluster.join", id, nodes: [...nodes] };
  const set: Command = { type: "elasticcluster.set", id, desired_capacity: desired };
  return clusterSteps(context, cluster, begin, [[set, join]]);
}

/** Plans `CLUSTER_DEL_NODES`. A deletion policy overrides the request on whether the nodes are destroyed. */
export function delNodesPlan(
  context: PlanContext,
  cluster: ScalingGroup,
  { nodes, destroys }: { readonly nodes: readonly string[]; readonly destroys: boolean },
): readonly StepSpec[] {
  const { deletion } = effectivePolicies(context.clusterView.registry, cluster);
  const removal = { victims: nodes, destroys: deletion?.destroys ?? destroys };
  return namedRemovalSteps(context, cluster, "CLUSTER_DEL_NODES", removal);
}

/** Plans `CLUSTER_REPLACE_NODES`. The new nodes join first; the old ones then become standalone. */
export function replaceNodesPlan(
  context: PlanContext,
  cluster: ScalingGroup,
  pairs: ReadonlyMap<string, string>,
): readonly StepSpec[] {
  const name = "CLUSTER_REPLACE_NODES";
  const { id } = cluster;
  const begin: ActionStart = { name, status: "resizing", reason: "Replacing instances" };
  const join: Command = { type: "elasticcluster.join", id, nodes: [...pairs.values()] };
  const leave: Command = { type: "elasticcluster.leave", id, nodes: [...pairs.keys()] };
  return clusterSteps(context, cluster, begin, [[join, leave]]);
}

/** Plans `CLUSTER_CHECK`: refreshes the nodes' statuses from their hosts' reports. */
export function checkPlan(context: PlanContext, cluster: ScalingGroup): readonly StepSpec[] {
  const name = "CLUSTER_CHECK";
  const begin: ActionStart = { name, status: "checking", reason: "Check in progress" };
  const nodes = nodesOfCluster(context.clusterView.registry, cluster.id);
  return clusterSteps(context, cluster, begin, [[checkResultCommand(context.clusterView, nodes)]]);
}

export function checkResultCommand(
  clusterView: ClusterView,
  nodes: readonly GroupNode[],
): CommandOf<"elasticnode.found"> {
  const running = runningInstances(clusterView);
  const found = nodes.map(({ id, instance }) =>
    running.has(instance) ? healthyResult(id) : unhealthyResult(id),
  );
  return { type: "elasticnode.found", nodes: found };
}

type CheckResult = CommandOf<"elasticnode.found">["nodes"][number];

export function healthyResult(id: string): CheckResult {
  return { id, status: "active", reason: "Check: Node is ACTIVE." };
}

export function unhealthyResult(id: string, status: "error" | "warning" = "error"): CheckResult {
  return { id, status, reason: "Check: Node is not ACTIVE." };
}

function runningInstances(clusterView: ClusterView): ReadonlySet<string> {
  const running = instanceViews(clusterView).filter((view) => isRunning(view) === true);
  return new Set(running.map(({ instance }) => instance.uuid));
}

type Recovery = { readonly operation: HealthPolicy["recovery"]; readonly check: boolean };

/** Plans `CLUSTER_RECOVER`: recovers inactive nodes and, with `capacity`, creates missing ones. */
export function recoverPlan(
  context: PlanContext,
  cluster: ScalingGroup,
  { operation, check, capacity }: Recovery & { readonly capacity: boolean },
): readonly StepSpec[] {
  const name = "CLUSTER_RECOVER";
  const { clusterView } = context;
  const begin: ActionStart = { name, status: "recovering", reason: "Recovery in progress" };
  const nodes = nodesOfCluster(clusterView.registry, cluster.id);
  const running = check ? runningInstances(clusterView) : null;
  const isHealthy = ({ instance, status }: GroupNode): boolean =>
    running?.has(instance) ?? status === "active";
  const bad = nodes.filter((node) => !isHealthy(node));
  const found = check ? [checkResultCommand(clusterView, nodes)] : [];
  const profile = clusterView.registry.profiles.get(cluster.profile);
  const missing = capacity ? cluster.desired - nodes.length : 0;
  const policies = effectivePolicies(clusterView.registry, cluster);
  const growth =
    profile && missing > 0 ? planNewInstances(clusterView, profile, missing, { nodes, policies }) : null;
  if (typeof growth === "string") return failureSteps(policyFailure(growth));
  const more = growth === null ? [] : growCommand(cluster, growth);
  const batch = [...found, ...recoveryCommands(context, bad, operation), ...more];
  return clusterSteps(context, cluster, begin, [batch]);
}

/** Returns the commands that recover nodes. A node without an instance is recreated regardless of `operation`. */
export function recoveryCommands(
  context: PlanContext,
  nodes: readonly GroupNode[],
  operation: HealthPolicy["recovery"],
): readonly Command[] {
  const { profiles, instances } = context.clusterView.registry;
  const isLost = ({ instance }: GroupNode): boolean =>
    operation === "RECREATE" || instances.get(instance)?.deleting !== undefined || !instances.has(instance);
  const lost = Map.groupBy(nodes.filter(isLost), ({ profile }) => profile);
  const recreations = [...lost].flatMap(([id, group]) => {
    const profile = profiles.get(id);
    return profile === undefined
      ? []
      : recreateCommands(context, [group], { profile, work: "recover" }).flat();
  });
  const existing = nodes.filter((node) => !isLost(node)).map(({ id }) => id);
  if (existing.length === 0) return recreations;
  const name = operation === "REBUILD" ? "rebuild" : "reboot";
  return [...recreations, operateCommand(context, existing, { operation: name, work: "recover" })];
}

type Operation = CommandOf<"elasticnode.operate">["operation"];

export function operateCommand(
  { action }: PlanContext,
  nodes: readonly string[],
  what: { readonly operation: Operation; readonly work: "operate" | "recover" },
): Command {
  return { type: "elasticnode.operate", nodes: [...nodes], action, ...what };
}

export function operatePlan(
  context: PlanContext,
  cluster: ScalingGroup,
  { operation, nodes }: { readonly operation: Operation; readonly nodes: readonly string[] },
): readonly StepSpec[] {
  const name = "CLUSTER_OPERATION";
  const begin: ActionStart = { name, status: "operating", reason: `Operation ${operation} in progress` };
  const all = nodes.length === 0 ? [] : [operateCommand(context, nodes, { operation, work: "operate" })];
  const steps = clusterSteps(context, cluster, begin, [all]);
  return withDraining(context, cluster, steps);
}
