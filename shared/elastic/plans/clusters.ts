import type { Scene } from "#shared/instances/scene.ts";
import { instanceViews, isRunning } from "#shared/instances/views.ts";
import type { StepWish } from "#shared/jobs/wish.ts";
import type { Command, CommandOf } from "#shared/registry/commands.ts";
import { JOBS_RUNNING_MAX } from "#shared/registry/limits.ts";
import { nodesOfCluster } from "#shared/registry/queries/elastic.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import type { Profile } from "#shared/registry/records/profile.ts";
import { actingPolicies, type Health } from "#shared/elastic/acting.ts";
import { batchesOf } from "#shared/elastic/batches.ts";
import { clusterSteps, commands, dropCommands, failing, pauseOf, type Ask, type Begin } from "./action.ts";
import { drainedFirst } from "./draining.ts";
import { ALONE, growCommand, growthOf, placesOf, regrowthOf } from "./growth.ts";
import { policyFailure, removal } from "./sizing.ts";

/** Time limit for updated nodes to be active again before the next batch is updated. */
const STILL_ACTIVE_MS_MAX = 60_000;

/** Plans `CLUSTER_CREATE`: creates a new cluster's initial nodes. The cluster remains if that fails. */
export function fillPlan(ask: Ask, cluster: ElasticCluster): readonly StepWish[] {
  const begin: Begin = { name: "CLUSTER_CREATE", status: "creating", reason: "Creation in progress" };
  const profile = ask.scene.registry.profiles.get(cluster.profile);
  if (profile === undefined) return failing(`The profile ${cluster.profile} could not be found.`);
  const growth = growthOf(ask.scene, profile, cluster.desired, ALONE);
  if (typeof growth === "string") return failing(growth);
  return clusterSteps(ask, cluster, begin, [growCommand(cluster, growth)]);
}

/** Plans `CLUSTER_DELETE`, which preempts any action in progress. */
export function deletePlan(ask: Ask, cluster: ElasticCluster, isForced = false): readonly StepWish[] {
  const name = "CLUSTER_DELETE";
  const nodes = nodesOfCluster(ask.scene.registry, cluster.id);
  const gone = dropCommands(ask, nodes, isForced);
  const begin: Begin = { name, status: "deleting", reason: "Deletion in progress", force: true };
  const steps = clusterSteps(ask, cluster, begin, [gone]).slice(0, -1);
  return [...steps, commands({ type: "elasticcluster.delete", id: cluster.id })];
}

type Changes = Omit<
  CommandOf<"elasticcluster.set">,
  "type" | "id" | "min_size" | "max_size" | "desired_capacity"
>;

/** Plans `CLUSTER_UPDATE`. A new profile recreates the nodes' instances, in batches if a policy requires. */
export function updatePlan(
  ask: Ask,
  cluster: ElasticCluster,
  { changes, profileOnly }: { readonly changes: Changes; readonly profileOnly: boolean },
): readonly StepWish[] {
  const name = "CLUSTER_UPDATE";
  const { registry } = ask.scene;
  const { id } = cluster;
  const begin: Begin = { name, status: "updating", reason: "Update in progress" };
  const { profile: wanted, ...others } = changes;
  const profile = wanted === undefined ? undefined : registry.profiles.get(wanted);
  const nodes = nodesOfCluster(registry, id);
  if (profile === undefined || profileOnly || nodes.length === 0) {
    const set: Command = { type: "elasticcluster.set", id, ...changes };
    return clusterSteps(ask, cluster, begin, [[set]]);
  }
  const { batches } = actingPolicies(registry, cluster);
  const groups = batches === null ? [nodes] : batchesOf(nodes, batches);
  const [first = [], ...later] = groups.map((group) => recreation(ask, group, { profile, work: "update" }));
  const all = [[{ type: "elasticcluster.set", id, ...others } as const, ...first], ...later];
  // If updated nodes fail, or are no longer running after the pause, the remaining nodes are not updated.
  const steps = clusterSteps(ask, cluster, begin, all, (place) => [
    commands({ type: "elasticcluster.conclude", id }),
    ...pauseOf(batches?.pauseS ?? 0),
    stillActive(groups.slice(0, place).flat()),
  ]);
  // Switch the cluster's profile last, so that future nodes only use one that has proven to work.
  const kept = commands({ type: "elasticcluster.set", id, profile: profile.id });
  return [...drainedFirst(ask, cluster, steps), kept];
}

/**
 * Waits for the nodes updated so far (the latest, if there are many) to be active. Earlier batches are included because
 * a crash loop takes seconds to detect.
 */
function stillActive(nodes: readonly ElasticNode[]): StepWish {
  const conditions = nodes.slice(-JOBS_RUNNING_MAX).map(({ id }) => {
    const is = { field: "status", in: ["active"], never: ["error"], or_gone: true as const };
    return { topic: "elasticNodes", id, is };
  });
  return { do: "until", conditions, timeout_ms: STILL_ACTIVE_MS_MAX };
}

/** Recreates these nodes' instances from a profile, in their current region and zone if there is capacity. */
export function recreation(
  { scene, action }: Ask,
  nodes: readonly ElasticNode[],
  { profile, work }: { readonly profile: Profile; readonly work: "update" | "recover" },
): readonly Command[] {
  const parts = [...Map.groupBy(nodes, ({ region, zone }) => `${region} ${zone}`).values()].flatMap(
    (some) => {
      const growth = regrowthOf(scene, profile, some);
      const ids = some.map(({ id }) => id);
      return typeof growth === "string" ? [] : [{ growth, places: placesOf(growth, ids) }];
    },
  );
  const [first] = parts;
  if (first === undefined) return [];
  const { template } = first.growth;
  const places = parts.flatMap((part) => part.places);
  return [{ type: "elasticnode.recreate", nodes: places, action, work, template, profile: profile.id }];
}

/** Plans `CLUSTER_ADD_NODES`: adds nodes that belong to no cluster. */
export function addNodesPlan(
  ask: Ask,
  cluster: ElasticCluster,
  nodes: readonly string[],
): readonly StepWish[] {
  const name = "CLUSTER_ADD_NODES";
  const { id } = cluster;
  const desired = nodesOfCluster(ask.scene.registry, id).length + nodes.length;
  const begin: Begin = { name, status: "resizing", reason: "Adding nodes" };
  const join: Command = { type: "elasticcluster.join", id, nodes: [...nodes] };
  const set: Command = { type: "elasticcluster.set", id, desired_capacity: desired };
  return clusterSteps(ask, cluster, begin, [[set, join]]);
}

/** Plans `CLUSTER_DEL_NODES`. A deletion policy overrides the request on whether the nodes are destroyed. */
export function delNodesPlan(
  ask: Ask,
  cluster: ElasticCluster,
  { nodes, destroys }: { readonly nodes: readonly string[]; readonly destroys: boolean },
): readonly StepWish[] {
  const name = "CLUSTER_DEL_NODES";
  const { id } = cluster;
  const { deletion } = actingPolicies(ask.scene.registry, cluster);
  const desired = Math.max(0, nodesOfCluster(ask.scene.registry, id).length - nodes.length);
  const set: Command = { type: "elasticcluster.set", id, desired_capacity: desired };
  return removal(
    ask,
    cluster,
    { name, status: "resizing", reason: "Removing nodes" },
    {
      victims: nodes,
      destroys: deletion?.destroys ?? destroys,
      graceS: deletion?.graceS ?? 0,
      hook: deletion?.hook ?? null,
      also: deletion?.reducesDesired === false ? [] : [set],
    },
  );
}

/** Plans `CLUSTER_REPLACE_NODES`. The new nodes join first; the old ones then become standalone. */
export function replaceNodesPlan(
  ask: Ask,
  cluster: ElasticCluster,
  pairs: ReadonlyMap<string, string>,
): readonly StepWish[] {
  const name = "CLUSTER_REPLACE_NODES";
  const { id } = cluster;
  const begin: Begin = { name, status: "resizing", reason: "Replacing nodes" };
  const join: Command = { type: "elasticcluster.join", id, nodes: [...pairs.values()] };
  const leave: Command = { type: "elasticcluster.leave", id, nodes: [...pairs.keys()] };
  return clusterSteps(ask, cluster, begin, [[join, leave]]);
}

/** Plans `CLUSTER_CHECK`: refreshes the nodes' statuses from their hosts' reports. */
export function checkPlan(ask: Ask, cluster: ElasticCluster): readonly StepWish[] {
  const name = "CLUSTER_CHECK";
  const begin: Begin = { name, status: "checking", reason: "Check in progress" };
  const nodes = nodesOfCluster(ask.scene.registry, cluster.id);
  return clusterSteps(ask, cluster, begin, [[foundCommand(ask.scene, nodes)]]);
}

/** Returns a command that records each node's status as currently reported by its host. */
export function foundCommand(scene: Scene, nodes: readonly ElasticNode[]): CommandOf<"elasticnode.found"> {
  const running = runningInstances(scene);
  const found = nodes.map(({ id, instance }) => (running.has(instance) ? foundWell(id) : foundBad(id)));
  return { type: "elasticnode.found", nodes: found };
}

type Found = CommandOf<"elasticnode.found">["nodes"][number];

export function foundWell(id: string): Found {
  return { id, status: "active", reason: "Check: Node is ACTIVE." };
}

export function foundBad(id: string, status: "error" | "warning" = "error"): Found {
  return { id, status, reason: "Check: Node is not ACTIVE." };
}

function runningInstances(scene: Scene): ReadonlySet<string> {
  const running = instanceViews(scene).filter((view) => isRunning(view) === true);
  return new Set(running.map(({ instance }) => instance.uuid));
}

/** Plans `CLUSTER_RECOVER`: recovers inactive nodes and, with `capacity`, creates missing ones. */
export function recoverPlan(
  ask: Ask,
  cluster: ElasticCluster,
  {
    operation,
    check,
    capacity,
  }: { readonly operation: Health["recovery"]; readonly check: boolean; readonly capacity: boolean },
): readonly StepWish[] {
  const name = "CLUSTER_RECOVER";
  const { scene } = ask;
  const begin: Begin = { name, status: "recovering", reason: "Recovery in progress" };
  const nodes = nodesOfCluster(scene.registry, cluster.id);
  const running = check ? runningInstances(scene) : null;
  const isWell = ({ instance, status }: ElasticNode): boolean =>
    running?.has(instance) ?? status === "active";
  const bad = nodes.filter((node) => !isWell(node));
  const found = check ? [foundCommand(scene, nodes)] : [];
  const profile = scene.registry.profiles.get(cluster.profile);
  const missing = capacity ? cluster.desired - nodes.length : 0;
  const policies = actingPolicies(scene.registry, cluster);
  const growth = profile && missing > 0 ? growthOf(scene, profile, missing, { nodes, policies }) : null;
  if (typeof growth === "string") return failing(policyFailure(growth));
  const more = growth === null ? [] : growCommand(cluster, growth);
  const batch = [...found, ...recovery(ask, bad, operation), ...more];
  return clusterSteps(ask, cluster, begin, [batch]);
}

/** Returns the commands that recover nodes. A node without an instance is recreated regardless of `operation`. */
export function recovery(
  ask: Ask,
  nodes: readonly ElasticNode[],
  operation: Health["recovery"],
): readonly Command[] {
  const { profiles, instances } = ask.scene.registry;
  const isLost = ({ instance }: ElasticNode): boolean =>
    operation === "RECREATE" || instances.get(instance)?.deleting !== undefined || !instances.has(instance);
  const lost = Map.groupBy(nodes.filter(isLost), ({ profile }) => profile);
  const anew = [...lost].flatMap(([id, some]) => {
    const profile = profiles.get(id);
    return profile === undefined ? [] : recreation(ask, some, { profile, work: "recover" });
  });
  const there = nodes.filter((node) => !isLost(node)).map(({ id }) => id);
  if (there.length === 0) return anew;
  const name = operation === "REBUILD" ? "rebuild" : "reboot";
  return [...anew, operateCommand(ask, there, { operation: name, work: "recover" })];
}

type Operation = CommandOf<"elasticnode.operate">["operation"];

export function operateCommand(
  { action }: Ask,
  nodes: readonly string[],
  what: { readonly operation: Operation; readonly work: "operate" | "recover" },
): Command {
  return { type: "elasticnode.operate", nodes: [...nodes], action, ...what };
}

/** Plans the `CLUSTER_OPERATION` action. */
export function operatePlan(
  ask: Ask,
  cluster: ElasticCluster,
  { operation, nodes }: { readonly operation: Operation; readonly nodes: readonly string[] },
): readonly StepWish[] {
  const name = "CLUSTER_OPERATION";
  const begin: Begin = { name, status: "operating", reason: `Operation ${operation} in progress` };
  const all = nodes.length === 0 ? [] : [operateCommand(ask, nodes, { operation, work: "operate" })];
  const steps = clusterSteps(ask, cluster, begin, [all]);
  return drainedFirst(ask, cluster, steps);
}
