import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import { whyNoFailover } from "#shared/instances/failover.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import type { AddressTarget } from "#shared/registry/queries/addresses.ts";
import { holdOf } from "#shared/registry/queries/held-workloads.ts";
import { hasVolumes, mountsNamedVolumes } from "#shared/registry/queries/instance-volumes.ts";
import { isLeaving, type ReconciledGroup } from "#shared/registry/queries/reconciled-groups.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { acceptsRequests } from "./balancer-backends.ts";
import { instanceCheckOf } from "./health-check.ts";

// Decides whether a workload is between two instances, rather than down. Load balancers then hold its requests.

/** Whether an instance is known to serve, is expected to serve soon, or neither. */
type Outlook = "ready" | "awaited" | "down";

/** Whether none of a workload's instances is known to be ready, but one is expected to be soon. */
export function isAwaited(view: ClusterView, target: AddressTarget): boolean {
  if ("instance" in target) return instanceOutlook(view, target.instance) === "awaited";
  const { group } = target;
  const { stable, rollout, retries } = group.desiredState;
  if (group.desired === 0 || stable === null) return false;
  const nodes = nodesOfCluster(view.registry, group.id);
  if (nodes.some((node) => nodeOutlook(view, group, node) === "ready")) return false;
  // A release that fails is rolled back, so its requests can wait for the former one.
  if (rollout !== null) return true;
  // If healing has not helped once, it is unlikely to help now.
  return retries <= 1 && nodes.some((node) => nodeOutlook(view, group, node) === "awaited");
}

function nodeOutlook(view: ClusterView, group: ReconciledGroup, node: GroupNode): Outlook {
  const instance = view.registry.instances.get(node.instance);
  if (instance === undefined || node.work === "delete" || node.hasFailedWork) return "down";
  // The reconciler starts again what it stops. An action may stop an instance for good.
  if (isLeaving(group, node)) return node.leaving === group.id ? "awaited" : "down";
  const outlook = instanceOutlook(view, instance);
  if (outlook !== "ready") return outlook;
  const isRecorded = acceptsRequests(group, node) && node.port === reportOf(view, instance)?.port;
  return isRecorded ? "ready" : "awaited";
}

function instanceOutlook(view: ClusterView, instance: Instance): Outlook {
  const { registry, membership } = view;
  const { host, next, deleting } = instance;
  if (instance.wanted !== "up" || deleting) return "down";
  if (host === null && next !== null) return "awaited";
  const hostReport = host === null ? null : liveReportOf(view, host);
  const isHostGone = hostReport === null || hostReport.shutdown !== undefined;
  if (isHostGone || membership.view(host ?? "").liveness === "suspect") {
    const usesVolumes = hasVolumes(instance) || mountsNamedVolumes(instance);
    if (usesVolumes && whyNoFailover(registry, instance) === null) return "awaited";
    if (isHostGone) return "down";
  }
  const { state = "starting", isHeld, awaitedPort, port, health, end } = reportOf(view, instance) ?? {};
  if (state === "stopping" || isHeld) return "awaited";
  if (state === "failed" || state === "ended") return "down";
  if (state === "up") {
    if (port === undefined || health?.state === "failing") return "down";
    const isChecked = awaitedPort !== undefined || instanceCheckOf(registry, instance) !== null;
    if (health?.state === "passing" || !isChecked) return "ready";
  }
  // A report keeps the last exit through a restart that is requested later.
  const hasCrashed = end !== undefined && end.at >= instance.changedAt;
  return hasCrashed || holdOf(registry, instance) !== null ? "down" : "awaited";
}

function reportOf(view: ClusterView, { host, uuid }: Instance): InstanceReport | undefined {
  return liveReportOf(view, host ?? "")?.instances?.instances.find((one) => one.uuid === uuid);
}
