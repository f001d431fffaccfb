import { liveReportOf, whyUnschedulable, type ClusterView } from "#shared/instances/cluster-view.ts";
import { hostTaskStep } from "#shared/instances/job-steps.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { sitesOf } from "#shared/registry/queries/sites.ts";
import { levelOfVersion } from "#shared/registry/rules-level.ts";
import { anyBalancerHosts } from "./balancer-backends.ts";
import { balancerOf } from "./health-check.ts";

export const AWAIT_BALANCERS_TASK = "instances.await-balancers";
/** How long a load balancer may take to run a configuration that HAProxy does not reject. */
export const BALANCERS_WAIT_MS_MAX = 120_000;
/** The rules level of the first version that has the task. */
const TASK_LEVEL = 7;

/** Returns the step in which a job waits until all load balancers run their configuration. Any host can ask them. */
export function awaitBalancersSteps(view: ClusterView): StepSpec[] {
  const host = membersByUid(view.registry).find(
    (one) => whyUnschedulable(view, one) === null && levelOfVersion(one.software_version) >= TASK_LEVEL,
  );
  return host === undefined || anyBalancerHosts(view).length === 0
    ? []
    : [hostTaskStep(AWAIT_BALANCERS_TASK, host, {}, 2 * BALANCERS_WAIT_MS_MAX)];
}

/** Whether a change gives the load balancers a port or a site, or changes one. A release or a removal does not. */
export function changesBalancers(before: ClusterView["registry"], after: ClusterView["registry"]): boolean {
  return !entrancesOf(after).isSubsetOf(entrancesOf(before));
}

/** Returns a host whose HAProxy still rejects what an earlier change asked for, with its reason. */
export function standingRejectionOf(
  view: ClusterView,
): { readonly what: string; readonly reason: string } | null {
  for (const { peer, name } of membersByUid(view.registry)) {
    const { isRejected, failure: reason = "" } = liveReportOf(view, peer)?.instances?.balancing ?? {};
    if (isRejected) return { what: `configure the load balancer on ${name}`, reason };
  }
  return null;
}

function entrancesOf(registry: ClusterView["registry"]): ReadonlySet<string> {
  const ports = [...registry.scalingGroups.values()].flatMap((group) => balancerOf(registry, group) ?? []);
  const sites = sitesOf(registry).map(({ id, https }) => [
    id,
    https,
    registry.scalingGroups.get(id)?.desiredState?.health,
  ]);
  return new Set([...ports, ...sites].map((one) => JSON.stringify(one)));
}
