import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Profile } from "#shared/registry/records/profile-and-policy.ts";
import { balancingOf } from "#shared/scaling-groups/effective-policies.ts";
import { orderStep, commands, failureSteps, idleStep, pauseSteps, type PlanContext } from "./action-steps.ts";
import { drainSteps, JOIN_S } from "./load-balancer-drain.ts";
import { preparationSteps, recreateCommands } from "./recreate-nodes.ts";
import { planSpares, spareRemovalSteps } from "./spare-nodes.ts";

// A rollout replaces a cluster's instances batch by batch. Behind a load balancer, spares with the new profile come
// first: they prove it before anything is stopped, and stand in for each batch. After each batch, the leader either
// continues or restores the nodes' former profiles.

/** How many batches fit into one plan. The leader plans later ones when they are due. */
const BATCHES_PER_PLAN = 8;

interface Rollout {
  /** ID of the new profile. */
  readonly profile: string;
  readonly spares: readonly string[];
  readonly pauseS: number;
}

type Batches = readonly (readonly GroupNode[])[];

/** Plans a rollout. `begin` holds the commands that begin its action. */
export function rolloutSteps(
  context: PlanContext,
  cluster: ScalingGroup,
  {
    profile,
    batches,
    pauseS,
    begin,
  }: {
    readonly profile: Profile;
    readonly batches: Batches;
    readonly pauseS: number;
    readonly begin: readonly Command[];
  },
): readonly StepSpec[] {
  const spares = isBalanced(context, cluster)
    ? planSpares(context, cluster, { profile, count: batches[0]?.length ?? 0 }, (clusterView) => {
        const planned = recreationsOf({ ...context, clusterView }, profile, batches);
        return planned.flat().every(hasHosts) ? planned : null;
      })
    : null;
  const { ids = [], creation = [], rest = recreationsOf(context, profile, batches) } = spares ?? {};
  const rollout = { profile: profile.id, spares: ids, pauseS };
  return [
    commands(...begin, ...creation),
    ...(ids.length === 0 ? [] : verificationSteps(cluster, rollout, [])),
    ...batchSteps(context, cluster, rollout, batches, rest),
    ...spareRemovalSteps(context, cluster, ids),
    // The cluster's profile changes last, so that future nodes only use one that has proven to work.
    commands(
      { type: "elasticcluster.set", id: cluster.id, profile: profile.id },
      endCommand(context, cluster),
    ),
  ];
}

export function continueRolloutPlan(
  context: PlanContext,
  cluster: ScalingGroup,
  { batches: ids, ...rollout }: Rollout & { readonly batches: readonly (readonly string[])[] },
): readonly StepSpec[] {
  const { groupNodes, profiles } = context.clusterView.registry;
  const profile = profiles.get(rollout.profile);
  if (profile === undefined) return failureSteps(`The profile ${rollout.profile} could not be found.`);
  const batches = ids.map((batch) => batch.flatMap((id) => groupNodes.get(id) ?? []));
  return batchSteps(context, cluster, rollout, batches, recreationsOf(context, profile, batches));
}

function recreationsOf(context: PlanContext, profile: Profile, batches: Batches) {
  return recreateCommands(context, batches.slice(0, BATCHES_PER_PLAN), { profile, work: "update" });
}

function batchSteps(
  context: PlanContext,
  cluster: ScalingGroup,
  rollout: Rollout,
  batches: Batches,
  recreations: readonly (readonly Command[])[],
): readonly StepSpec[] {
  const later = batches.slice(recreations.length).map((batch) => batch.map(({ id }) => id));
  return [
    ...recreations.flatMap((one, i) => [
      ...replacementSteps(context, cluster, one),
      ...verificationSteps(cluster, rollout, batches[i] ?? []),
    ]),
    ...(later.length === 0
      ? []
      : [orderStep(cluster, { ...rollout, what: "continue_rollout", batches: later })]),
  ];
}

function verificationSteps(
  cluster: ScalingGroup,
  rollout: Rollout,
  batch: readonly GroupNode[],
): readonly StepSpec[] {
  const former = Object.fromEntries(batch.map((node) => [node.id, node.profile]));
  return [
    idleStep(cluster),
    ...pauseSteps(Math.max(rollout.pauseS, JOIN_S)),
    orderStep(cluster, { ...rollout, what: "verify_rollout", former }),
  ];
}

/** Plans nothing if all nodes that the rollout has started are healthy. Otherwise, undoes it and fails the job. */
export function verifyRolloutPlan(
  context: PlanContext,
  cluster: ScalingGroup,
  {
    profile,
    spares,
    former: formerProfiles,
  }: Rollout & { readonly former: Readonly<Record<string, string>> },
): readonly StepSpec[] {
  const { groupNodes, profiles } = context.clusterView.registry;
  if (cluster.action !== context.action) return failureSteps("Another action has replaced the update.");
  const started = [...groupNodes.values()].filter(({ action }) => action === context.action);
  const failed = started.find(({ status }) => status === "error");
  if (failed === undefined && cluster.failure === null) return [];
  const updated = started.filter((node) => node.profile === profile && !spares.includes(node.id));
  // The nodes of earlier batches return to the cluster's profile. Failed nodes go first: they serve nothing.
  const groups = Map.groupBy(
    updated.toSorted((a, b) => Number(b.status === "error") - Number(a.status === "error")),
    (node) => formerProfiles[node.id] ?? cluster.profile,
  );
  const size = Math.max(1, spares.length, Math.ceil(updated.length / BATCHES_PER_PLAN));
  const restoring = [...groups].flatMap(([id, nodes]) => {
    const former = profiles.get(id);
    if (former === undefined || id === profile) return [];
    const parts = [...Map.groupBy(nodes, (_, i) => Math.floor(i / size)).values()];
    return recreateCommands(context, parts, { profile: former, work: "update" });
  });
  const cause = failed === undefined ? cluster.failure : `${failed.name}: ${failed.reason}`;
  return [
    ...restoring.flatMap((part) => [
      ...replacementSteps(context, cluster, part),
      idleStep(cluster),
      ...pauseSteps(JOIN_S),
    ]),
    ...spareRemovalSteps(context, cluster, spares),
    commands(endCommand(context, cluster)),
    ...failureSteps(`The update failed and was rolled back. ${cause}`),
  ];
}

function replacementSteps(
  context: PlanContext,
  cluster: ScalingGroup,
  recreations: readonly Command[],
): readonly StepSpec[] {
  const nodes = recreations.flatMap(placementsOf).flatMap(({ ids }) => ids);
  if (nodes.length === 0) return [];
  return [
    ...preparationSteps(context, recreations),
    ...(isBalanced(context, cluster) ? drainSteps(context, cluster, nodes) : []),
    commands(...recreations),
  ];
}

const placementsOf = (command: Command) => (command.type === "elasticnode.recreate" ? command.nodes : []);
const hasHosts = (command: Command): boolean =>
  placementsOf(command).every(({ place }) => place.host !== null);

function isBalanced({ clusterView }: PlanContext, { id }: ScalingGroup): boolean {
  return balancingOf(clusterView.registry, id) !== null;
}

function endCommand({ action }: PlanContext, { id }: ScalingGroup): Command {
  return { type: "elasticcluster.end", id, action };
}
