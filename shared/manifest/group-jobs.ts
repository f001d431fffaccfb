import {
  actionJobSpec,
  clusterSubject,
  orderJobSpec,
  type ActionRequest,
} from "#shared/scaling-groups/action-job-specs.ts";
import { awaitBalancersSteps } from "#shared/scaling-groups/balancer-wait.ts";
import { changeStep, waitStep, type GroupChange } from "#shared/scaling-groups/reconciler/group-orders.ts";
import { computeResize, exactSize } from "#shared/scaling-groups/resize-calculation.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { JobSpec } from "#shared/jobs/job-spec.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { releasesOf } from "#shared/registry/queries/releases.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { beforeReleaseSteps } from "./before-release.ts";
import type { DefinedGroup } from "./group-template.ts";
import { definitionSteps, shrinksByScript, type GroupRequest } from "./reconciled-group-steps.ts";
import { whyNotRestorable } from "./release-history.ts";
import { previousProfileCreation } from "./scaling-group-spec.ts";
import { stepsOf } from "./section.ts";

// The jobs of the native API's operations on one scaling group. The Senlin API shows each as an action. For a
// reconciled group, a job records a change and waits. For any other, it runs Senlin's action.

const refused = (reason: string): AppError => new AppError("elastic_refused", { reason });

export function creationJob(
  context: Pick<GroupRequest, "view" | "owner" | "newUuid">,
  action: ActionRequest,
  group: DefinedGroup,
): JobSpec {
  const { owner } = context;
  const request = { ...context, path: [], action: action.action };
  const subject = clusterSubject({ ...owner, timeoutS: group.timeout_s });
  const isBalanced =
    group.https !== undefined ||
    Object.values(group.policies).some(({ type }) => type === "senlin.policy.loadbalance");
  const steps = [
    ...beforeReleaseSteps(request, { kind: "group", ...owner }, group),
    ...definitionSteps(request, group),
    ...(isBalanced ? awaitBalancersSteps(context.view) : []),
    waitStep(action.action, [owner.id]),
  ];
  return actionJobSpec(action, "CLUSTER_CREATE", subject, steps);
}

export function resizeJob(
  view: ClusterView,
  action: ActionRequest,
  group: ScalingGroup,
  size: number,
): JobSpec {
  const sizes = computeResize(group, group.desired, exactSize(size));
  if (typeof sizes === "string") throw refused(sizes);
  return isReconciled(group) && !shrinksByScript(view, group, size)
    ? changeJob(action, "CLUSTER_RESIZE", group, { type: "scalinggroup.resize", size })
    : orderJobSpec(action, clusterSubject(group), { what: "resize", wish: exactSize(size) });
}

export function recoveryJob(action: ActionRequest, group: ScalingGroup): JobSpec {
  return isReconciled(group)
    ? changeJob(action, "CLUSTER_RECOVER", group, { type: "scalinggroup.recover" })
    : orderJobSpec(action, clusterSubject(group), {
        what: "recover",
        operation: "RECREATE",
        check: false,
        capacity: true,
      });
}

export function restartJob(action: ActionRequest, group: ScalingGroup): JobSpec {
  if (!isReconciled(group))
    throw refused(
      `scaling group ${group.name} is managed by Senlin's actions; restart its instances with \`muster instances restart\``,
    );
  return changeJob(action, "CLUSTER_UPDATE", group, { type: "scalinggroup.restart" });
}

export function rollbackJob(
  view: ClusterView,
  action: ActionRequest,
  group: ScalingGroup,
  by: string,
): JobSpec {
  const { registry } = view;
  const { desiredState, previous } = group;
  if (desiredState === undefined && group.action !== null)
    throw new AppError("elastic_cluster_locked", { cluster: group.name, action: group.actionName });
  const isMixed = nodesOfCluster(registry, group.id).some(({ profile }) => profile !== group.profile);
  if (previous === undefined && !isMixed && !(desiredState?.rollout && desiredState.stable))
    throw refused(`scaling group ${group.name} has no earlier version`);
  if (!isMixed && !desiredState?.rollout)
    requireRestorable(view, `the earlier version of scaling group ${group.name}`, previous);
  if (desiredState !== undefined)
    return changeJob(action, "CLUSTER_UPDATE", group, { type: "scalinggroup.roll_back", by });
  const creation =
    isMixed || previous === undefined ? null : previousProfileCreation({ ...group, by }, previous);
  const changes = { profile: creation?.id ?? group.profile };
  const before = stepsOf(creation === null || registry.profiles.has(creation.id) ? [] : [creation]);
  return orderJobSpec(
    action,
    clusterSubject(group),
    { what: "update", changes, profileOnly: false, rolling: true },
    before,
  );
}

/** Returns the job that rolls out a release of the group's history again. */
export function restoreJob(
  view: ClusterView,
  action: ActionRequest,
  group: ScalingGroup,
  { by, to }: { readonly by: string; readonly to: number },
): JobSpec {
  const what = `release ${to} of scaling group ${group.name}`;
  const history = releasesOf(view.registry, group);
  if (history.length === 0)
    throw refused(`scaling group ${group.name} is managed by Senlin's actions, and has no release history`);
  const release = history.find(({ number }) => number === to);
  if (release === undefined)
    throw refused(
      `${what} is not in its history, which has ${history.map(({ number }) => number).join(", ")}`,
    );
  requireRestorable(view, what, release.profile);
  return changeJob(action, "CLUSTER_UPDATE", group, { type: "scalinggroup.roll_back", by, to });
}

function requireRestorable(view: ClusterView, what: string, profile: ScalingGroup["previous"]): void {
  const obstacle = profile === undefined ? null : whyNotRestorable(view, profile);
  if (obstacle !== null) throw refused(`${what} ${obstacle}`);
}

type Request<C> = C extends unknown ? Omit<C, "id" | "action"> : never;

function changeJob(
  request: ActionRequest,
  name: string,
  group: ScalingGroup,
  change: Request<GroupChange>,
): JobSpec {
  const [{ id, timeoutS }, { action }] = [group, request];
  const steps = [changeStep({ ...change, id, action }, timeoutS), waitStep(action, [id])];
  return actionJobSpec(request, name, clusterSubject(group), steps);
}
