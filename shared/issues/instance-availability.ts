import { whyNoFailover } from "#shared/instances/failover.ts";
import { lockOf } from "#shared/instances/job-steps.ts";
import { cliNameOrId } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import { HOST_RESTARTED, type InstanceReport } from "#shared/model/instance-reports.ts";
import { whyNoBackups } from "#shared/model/instance-backups.ts";
import { backupIntervalOf } from "#shared/registry/queries/backup-intervals.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { mountsNamedVolumes } from "#shared/registry/queries/instance-volumes.ts";
import {
  assignedHostOf,
  hasLostDisks,
  hasUnreplicatedData,
  isPinned,
} from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { volumesOf } from "#shared/registry/queries/volumes.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { START_AGENT } from "./cluster.ts";
import { instanceRunId } from "./local-detection.ts";
import { RESTORE_ALL } from "./lost-data.ts";
import { recoverNodes, recreateDisks, restart } from "./remedies.ts";
import {
  hasCurrentFacts,
  hostIssuesAt,
  isRegistryStale,
  isSilent,
  PAUSE_MS_MAX,
  type DetectedIssue,
  type IssueContext,
} from "./rule-types.ts";
import { hasFinished } from "#shared/scaling-groups/node-observations.ts";
import { groupReasonOf } from "#shared/scaling-groups/plain-reasons.ts";
import { groupHoldOf, holdOf } from "#shared/registry/queries/held-workloads.ts";

type Fault = "removed" | "silent" | "starting" | "failing";

/** What an instance's host says about it. A fault means that it should serve, and is known or feared not to. */
interface Availability {
  readonly isServing: boolean;
  readonly hasFinished?: boolean;
  /** Why its health check fails, if it does. */
  readonly checkFailure?: string;
  readonly fault: Fault | null;
  readonly why: string | null;
  readonly since: number | null;
  /** The instance's current or last host. */
  readonly host: MemberId | null;
}

/** Reports scaling groups that lack instances, and other instances whose host is silent or has yet to start them. */
export function availabilityIssues(context: IssueContext): DetectedIssue[] {
  const { instances, groupNodes, scalingGroups } = context.registry;
  const observe = observerOf(context);
  const nodes = Map.groupBy(groupNodes.values(), ({ cluster }) => cluster);
  const grouped = new Map(
    groupNodes.values().flatMap(({ cluster, instance }) => (cluster === null ? [] : [[instance, cluster]])),
  );
  return [
    ...scalingGroups
      .values()
      .flatMap((group) => groupIssues(context, group, nodes.get(group.id) ?? [], observe)),
    ...instances.values().flatMap((one) => {
      if (hasLostDisks(context.registry, one) && hasCurrentFacts(context, []))
        return [lostDisksIssue(one, scalingGroups.get(grouped.get(one.uuid) ?? ""))];
      return grouped.has(one.uuid) ? [] : unreachableIssues(context, one, observe(one));
    }),
  ];
}

function lostDisksIssue(instance: Instance, group: ScalingGroup | undefined): DetectedIssue {
  const { name, awaitsBackup: desired = instance.wanted } = instance;
  const issue = {
    kind: desired === "up" ? "instance_unreachable" : "instance_disks_lost",
    subject: name,
    hosts: [],
    since: null,
    summary: `Instance ${name} has lost its disks: ${instance.awaitsBackup === undefined ? "its host is no longer in the cluster" : "their restore has not finished"}`,
    meaning: "The instance cannot start without its disks.",
  } as const;
  const restore = restoreCommandOf(instance);
  const rebuild =
    group === undefined ? recreateDisks(instance) : recoverNodes({ name: group.name, uuid: group.id });
  if ((backupIntervalOf(instance) ?? 0) > 0) {
    const remedy = `If it has no backup, \`${rebuild.command}\` gives it EMPTY disks. Otherwise restore the newest one:`;
    return { ...issue, meaning: `${issue.meaning} ${RESTORE_ALL}`, remedy, command: restore };
  }
  if (group !== undefined) {
    const remedy = "Replace the failed instances of its scaling group; the new ones get EMPTY disks:";
    return { ...issue, remedy, ...rebuild };
  }
  const unless =
    whyNoBackups(instance) === null
      ? `If it has a snapshot, run \`${restore}\`. Otherwise`
      : "Unless you create it from an export,";
  return { ...issue, remedy: `${unless} rebuild it on another host with EMPTY disks:`, ...rebuild };
}

const restoreCommandOf = ({ name, uuid }: Instance): string =>
  `muster instances restore ${cliNameOrId(name, uuid)} --force`;

function observerOf(context: IssueContext): (instance: Instance) => Availability {
  const { registry, membership, now } = context;
  const locked = new Set(liveJobs(registry).flatMap(({ locks }) => locks.map(({ object }) => object)));
  const hosts = new Map<MemberId, { reports: Map<string, InstanceReport>; issues: readonly HostIssue[] }>();
  const reportsOf = (peer: MemberId) => {
    const known = hosts.get(peer) ?? {
      reports: new Map(membership.view(peer).report?.instances?.instances.map((one) => [one.uuid, one])),
      issues: hostIssuesAt(context, peer),
    };
    hosts.set(peer, known);
    return known;
  };
  return (instance) => {
    const host = assignedHostOf(instance) ?? instance.former;
    const idle = { isServing: false, fault: null, why: null, since: null, host };
    if (instance.wanted !== "up" || instance.deleting || host === null) return idle;
    if (holdOf(registry, instance) !== null) return idle;
    const name = nameOf(registry, host);
    const faulty = (fault: Fault, why: string, since: number | null = null) => ({
      ...idle,
      fault,
      why,
      since,
    });
    const { lastSeenMsAgo: unseenMs, report } = membership.view(host);
    if (!registry.members.has(host)) return faulty("removed", "its host is no longer in the cluster");
    if (isSilent(context, host))
      return faulty("silent", `host ${name} does not respond`, unseenMs === null ? null : now - unseenMs);
    if (report === null) return idle;
    const { reports, issues } = reportsOf(host);
    const { state, end, isHeld, why } = reports.get(instance.uuid) ?? {};
    const issue = issues.find(({ of }) => of === instanceRunId(instance));
    if (issue?.kind === "instance_unhealthy")
      return {
        ...faulty("failing", `the instance on ${name} fails its health check (${issue.why})`, issue.since),
        checkFailure: issue.why,
      };
    if (issue !== undefined)
      return faulty("failing", `the instance on ${name} does not stay up`, issue.since);
    if (state === "ended")
      return {
        ...faulty("failing", `the instance on ${name} has exited`),
        hasFinished: hasFinished(reports.get(instance.uuid)),
      };
    if (state === "up" || state === "stopping") return { ...idle, isServing: true };
    if (state === "starting" && why) return faulty("starting", `host ${name} has not started it yet: ${why}`);
    // A requested start is no outage, nor is one quick restart after an exit. The host reports if either keeps failing.
    const isNew = instance.former === null && now - instance.changedAt < PAUSE_MS_MAX;
    const isRequested =
      isNew || !instance.made || isHeld === true || locked.has(lockOf(instance.uuid).object);
    if (isRequested || (end !== undefined && end.why !== HOST_RESTARTED)) return idle;
    return faulty(
      "starting",
      instance.host === null ? "no host runs it" : `host ${name} has not started it yet`,
    );
  };
}

function unreachableIssues(
  context: IssueContext,
  instance: Instance,
  availability: Availability,
): DetectedIssue[] {
  const { host, fault, why, since, checkFailure } = availability;
  if (fault === null || host === null) return [];
  const { name, uuid } = instance;
  const hostName = nameOf(context.registry, host);
  if (checkFailure !== undefined)
    return [
      {
        kind: "instance_unhealthy",
        subject: name,
        hosts: [hostName],
        since,
        summary: `Instance ${name} on ${hostName} fails its health check: ${checkFailure}`,
        meaning: "The instance keeps running, but its address and its site get no requests until it passes.",
        remedy: `See \`muster logs ${cliNameOrId(name, uuid)}\`. If the instance is stuck, restart it:`,
        ...restart(instance),
      },
    ];
  // A crashing instance has an issue of its own.
  if (fault === "failing") return [];
  const issue = {
    kind: "instance_unreachable",
    subject: name,
    hosts: fault === "removed" ? [] : [hostName],
    since,
    summary: `Instance ${name} is ${fault === "silent" ? "down or cut off" : "not running"}: ${why}`,
    meaning: "The instance restarts by itself, once the cluster has quorum and a host has capacity for it.",
    remedy: "If that takes more than a minute, see why:",
    command: `muster instances show ${cliNameOrId(name, uuid)}`,
  } as const;
  if (fault === "silent" && isRegistryStale(context.consensus))
    return [
      {
        ...issue,
        meaning: "This host has no quorum or is behind, so it is unknown whether the instance runs.",
        remedy: "Fix the issues above first. To see what is known about the instance:",
      },
    ];
  const { registry } = context;
  const isStranded = fault === "silent" || (fault === "removed" && volumesOf(registry, instance).length > 0);
  const waits = isStranded && instance.host !== null ? whyNoFailover(registry, instance) : null;
  if (waits === null) return [issue];
  if (fault === "removed") {
    const remedy = "Fix the issue of its volume first. To see the volumes:";
    return [{ ...issue, meaning: "The instance waits for its volumes.", remedy, command: "muster volumes" }];
  }
  // A restore cannot take an instance away from a named volume.
  const isRestorable =
    isPinned(instance) && !mountsNamedVolumes(instance) && hasUnreplicatedData(registry, instance);
  const meaning = `The instance waits for its host, because ${waits}.`;
  const remedy =
    isRestorable && (backupIntervalOf(instance) ?? 0) > 0
      ? `If the host is permanently lost, \`${restoreCommandOf(instance)}\` restores the newest backup on another. Otherwise bring host ${hostName} back online:`
      : `Bring host ${hostName} back online:`;
  return [{ ...issue, meaning, remedy, command: START_AGENT, on: hostName }];
}

function groupIssues(
  context: IssueContext,
  group: ScalingGroup,
  nodes: readonly GroupNode[],
  observe: (instance: Instance) => Availability,
): DetectedIssue[] {
  const { registry } = context;
  const { id, name, status, desired } = group;
  if (groupHoldOf(registry, group) !== null) return [];
  // A group that only inherits `on-failure` may be a service, for which any exit is an outage.
  const mayFinish = group.desiredState?.restart === "on-failure";
  const observed = nodes.flatMap((node) => {
    const instance = registry.instances.get(node.instance);
    if (instance === undefined) return [];
    const seen = observe(instance);
    if (seen.hasFinished === true && mayFinish) return [{ node, ...seen, fault: null, why: null }];
    // The group's own action is starting this instance.
    return [
      { node, ...seen, ...(seen.fault === "starting" && node.work !== null && { fault: null, why: null }) },
    ];
  });
  const serving = observed.filter(({ isServing }) => isServing).length;
  const { why: cause = null, since = null } = observed.find(({ why }) => why !== null) ?? {};
  const finished = mayFinish ? observed.filter((one) => one.hasFinished === true).length : 0;
  const isComplete = finished > 0 && serving + finished >= desired;
  const hasFailed = (status === "error" || status === "warning") && !isComplete;
  if (cause === null && !hasFailed) return [];
  const hosts = [
    ...new Set(
      observed.flatMap(({ host, isServing }) =>
        isServing || !registry.members.has(host ?? "") ? [] : (host ?? []),
      ),
    ),
  ];
  // A warning means that the instance was stopped, or else that it waits for its host.
  const isDown = (node: GroupNode): boolean =>
    node.status === "error" ||
    (node.status === "warning" && registry.instances.get(node.instance)?.wanted === "up");
  // A node may still be marked as failed while its host returns, so only the host's own word justifies a replacement.
  const isReturning = observed.some(
    ({ node, fault }) => isDown(node) && fault !== "failing" && fault !== "removed",
  );
  const mayReplace = hasFailed && !isReturning && hasCurrentFacts(context, hosts);
  const waits = group.desiredState?.reason === "all_unhealthy";
  const remedy = waits
    ? "Fix what the instances depend on, and they recover by themselves. If they are stuck, replace them:"
    : "Replace the failed instances:";
  const waiting = waits
    ? " All failed their health check at once, so muster waits instead of replacing them."
    : "";
  const about = {
    subject: name,
    hosts: hosts.map((peer) => nameOf(registry, peer)),
    since,
    ...(mayReplace
      ? { remedy, ...recoverNodes({ name, uuid: id }) }
      : {
          remedy:
            "Instances of a lost host are replaced or restarted elsewhere, unless only that host has their data. To see each instance:",
          command: `muster scaling-groups show ${cliNameOrId(name, id)}`,
        }),
  };
  const isStopped = cause === null && !nodes.some(isDown);
  if (serving === 0 && desired > 0 && !isStopped)
    return [
      {
        ...about,
        kind: "elastic_down",
        summary: `Scaling group ${name} has no instance that is known to serve: ${cause ?? groupReasonOf(group, nodes)}`,
        meaning: isRegistryStale(context.consensus)
          ? "Requests to the application fail, unless only this host is cut off."
          : `Requests to the application fail.${waiting}`,
      },
    ];
  return [
    {
      ...about,
      kind: "elastic_degraded",
      summary: `Scaling group ${name} is degraded: ${cause ?? groupReasonOf(group, nodes)}`,
      meaning: `Instances known to serve: ${serving} of ${desired}.${waiting}`,
    },
  ];
}
