import { cliNameOrId, formatNameList } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { membersByUid, withHostNames } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { databaseNameOf } from "#shared/services/service-cluster-views.ts";

import { inheritedBehaviorIssues } from "./inherited-behavior.ts";
import { availabilityIssues } from "./instance-availability.ts";
import {
  hasCurrentFacts,
  isAliveOrSuspect,
  hostIssuesAt,
  type DetectedIssue,
  type IssueContext,
} from "./rule-types.ts";
import {
  catchUp,
  enableServices,
  moveToReplica,
  rebuildDiskReplica,
  recreateDisks,
  restart,
} from "./remedies.ts";
import { failureCauseOf, instanceRunId } from "./local-detection.ts";
import { outdatedSecretIssues } from "./outdated-secrets.ts";
import { hasOwnNetwork } from "#shared/model/container-network.ts";

/** Returns the issues of instances, elastic clusters and services. */
export function workloadIssues(context: IssueContext): DetectedIssue[] {
  const members = membersByUid(context.registry).filter(({ peer }) =>
    isAliveOrSuspect(context.membership.view(peer)),
  );
  return [
    ...members.flatMap((member) => [
      ...instanceIssues(context, member),
      ...backupIssues(context, member),
      ...exposureIssues(context, member),
      ...containerNetworkIssues(context, member),
      ...serviceIssues(context, member),
    ]),
    ...unmirroredIssues(context),
    ...outdatedSecretIssues(context),
    ...availabilityIssues(context),
    ...inheritedBehaviorIssues(context.registry),
    ...disabledServices(context),
  ];
}

function instanceIssues(context: IssueContext, { peer, name: host }: Member): DetectedIssue[] {
  const { report } = context.membership.view(peer);
  const failing = new Map(
    hostIssuesAt(context, peer).flatMap(({ kind, of, since }) =>
      kind === "instance_failing" ? [[of, since]] : [],
    ),
  );
  return (report?.instances?.instances ?? []).flatMap(
    ({ uuid, state, why, end, lost = [] }): DetectedIssue[] => {
      const instance = context.registry.instances.get(uuid);
      if (instance?.host !== peer || instance.wanted !== "up") return [];
      const { name } = instance;
      const cliName = cliNameOrId(name, uuid);
      const since = failing.get(instanceRunId(instance)) ?? null;
      const about = { subject: name, hosts: [host], since };
      if (lost.length > 0)
        return [
          {
            ...about,
            kind: "instance_disks_lost",
            summary: `Disks of instance ${name} are missing on ${host}`,
            meaning: "The instance cannot start without its disks.",
            ...lostDisksRemedy(context, instance, peer),
          },
        ];
      if (report?.troubles === undefined ? state !== "failed" : since === null) return [];
      const cause = failureCauseOf({ why, end });
      if (cause === "reboot") return [];
      // After an exit, `why` is the cause followed by the instance's last line of output. Show only the cause.
      const hasExited = cause === "exit";
      const reason = hasExited ? (end?.why ?? "") : withHostNames(context.registry, why);
      return [
        {
          ...about,
          kind: "instance_failing",
          summary: `Instance ${name} on ${host} ${hasExited ? "is crash-looping" : "fails to start"}${reason === "" ? "" : `: ${reason}`}`,
          meaning:
            "The instance is unavailable. Its host keeps restarting it, with a backoff of up to one minute.",
          remedy: `See \`muster logs ${cliName}\`. Fix the cause, then restart the instance:`,
          ...restart(instance),
        },
      ];
    },
  );
}

function lostDisksRemedy(context: IssueContext, instance: Instance, host: MemberId) {
  const { name, uuid, replica } = instance;
  const restore = "Mount or restore the disks; the instance then starts automatically.";
  if (!hasCurrentFacts(context, replica === undefined ? [host] : [host, replica.host]))
    return { remedy: `${restore} For details:`, command: `muster instances show ${cliNameOrId(name, uuid)}` };
  if ((replica?.state ?? "behind") === "behind")
    return {
      remedy: `${restore} If they are permanently lost, rebuild the instance with EMPTY disks:`,
      ...recreateDisks(instance),
    };
  return {
    remedy: "Another host has an up-to-date replica of the disks. Move the instance to that host:",
    ...moveToReplica(instance),
  };
}

function backupIssues({ registry, membership }: IssueContext, { peer, name: host }: Member): DetectedIssue[] {
  return (membership.view(peer).report?.instances?.instances ?? []).flatMap(
    ({ uuid, backupError }): DetectedIssue[] => {
      const instance = registry.instances.get(uuid);
      if (backupError === undefined || instance?.host !== peer) return [];
      return [
        {
          kind: "instance_backup_failed",
          subject: instance.name,
          hosts: [host],
          since: null,
          summary: `The scheduled backup of VM ${instance.name} on ${host} failed: ${backupError}`,
          meaning: "The VM's latest data is not backed up. Its host tries again every 15 minutes.",
          remedy: "Fix the cause. To see the backups that exist:",
          command: `muster instances backups ${cliNameOrId(instance.name, uuid)}`,
        },
      ];
    },
  );
}

function exposureIssues(
  { registry, membership }: IssueContext,
  { peer, name: host }: Member,
): DetectedIssue[] {
  return (membership.view(peer).report?.instances?.instances ?? []).flatMap(
    ({ uuid, exposure }): DetectedIssue[] => {
      const instance = registry.instances.get(uuid);
      if (exposure === undefined || instance?.host !== peer) return [];
      return [
        {
          kind: "instance_exposed",
          subject: instance.name,
          hosts: [host],
          since: null,
          summary: `Instance ${instance.name} on ${host} is exposed: ${exposure}`,
          meaning: "The instance works, but others can see data that is meant to be private.",
          remedy: "Fix the cause when it suits you. To see the instance's settings:",
          command: `muster instances show ${cliNameOrId(instance.name, uuid)}`,
        },
      ];
    },
  );
}

/** Reports a host that runs containers with their own network, but has not got the programs to create another. */
function containerNetworkIssues(
  { registry, membership }: IssueContext,
  { peer, name }: Member,
): DetectedIssue[] {
  const offer = membership.view(peer).report?.instances;
  if (offer === undefined || offer.forwardsPorts) return [];
  const names = offer.instances.flatMap(({ uuid, state }) => {
    const instance = registry.instances.get(uuid);
    return state === "up" && instance && hasOwnNetwork(instance) ? instance.name : [];
  });
  if (names.length === 0) return [];
  return [
    {
      kind: "containers_cannot_restart",
      subject: name,
      hosts: [name],
      since: null,
      summary: `Host ${name} could not start ${formatNameList(names)} again`,
      meaning: "A container with container_port or uses needs programs that the host lacks.",
      remedy: "Install them:",
      command: "apt-get install nftables iproute2",
      on: name,
    },
  ];
}

/** Reports failing services, except agents and databases, which have their own issue kinds. */
function serviceIssues(
  { membership }: IssueContext,
  { peer, name: host, engines = [] }: Member,
): DetectedIssue[] {
  const { report, clockOffsetMs } = membership.view(peer);
  const isOwn = (name: string, binary: string): boolean =>
    binary === "muster-agent" || engines.some((one) => one.name === name && one.engine === binary);
  return (report?.services ?? [])
    .filter(
      ({ name, state, since, disabled, binary }) =>
        state === "fail" && since !== null && !disabled && !isOwn(name, binary),
    )
    .map(({ name, output, since }) => ({
      kind: "service_failing",
      subject: `${name} on ${host}`,
      hosts: [host],
      since: (since ?? 0) - (clockOffsetMs ?? 0),
      summary: `Service ${name} on ${host} is failing its health check${output === "" ? "" : `: ${withoutScriptOutput(output)}`}`,
      meaning: "muster only monitors the service and does not restart it.",
      remedy: `Fix the service on ${host}. To see the check results of all hosts:`,
      command: "muster services",
    }));
}

/** Reduces the result of a failed check script to its exit code or signal. Other results are unchanged. */
function withoutScriptOutput(result: string): string {
  return /^(?:exit code \d+|\w+ by SIG\w+)(?=:)/.exec(result)?.[0] ?? result;
}

function unmirroredIssues({ registry }: IssueContext): DetectedIssue[] {
  return [...registry.instances.values()].flatMap(
    ({ uuid, name, made, wanted: desired, replica }): DetectedIssue[] => {
      if (!made || desired !== "up" || replica?.state !== "behind") return [];
      const host = registry.members.get(replica.host)?.name;
      const issue = {
        kind: "instance_unmirrored",
        subject: name,
        since: null,
        meaning: "The instance cannot fail over, and its newest data is on one host only.",
      } as const;
      if (host === undefined)
        return [
          {
            ...issue,
            hosts: [],
            summary: `Instance ${name} has lost its disk replica, whose host is no longer in the cluster`,
            remedy: "Build a new replica:",
            ...rebuildDiskReplica({ name, uuid }),
          },
        ];
      return [
        {
          ...issue,
          hosts: [host],
          summary: `Disk replica of instance ${name} on ${host} is out of sync`,
          remedy: `The replica catches up automatically while ${host} is up. This command waits until it is in sync; add --elsewhere if ${host} is permanently lost:`,
          ...catchUp({ name, uuid }),
        },
      ];
    },
  );
}

function disabledServices({ registry }: IssueContext): DetectedIssue[] {
  const all = [...registry.serviceClusters.values()];
  const byName = Map.groupBy(all, ({ name }) => name);
  return all
    .filter(({ disabled }) => disabled)
    .map(({ id, name, binary, disabledReason, changedAt }) => ({
      kind: "service_disabled",
      subject: name,
      hosts: [],
      since: changedAt,
      summary: `Service group ${databaseNameOf(registry, name) ?? name} is disabled${disabledReason === null ? "" : `: ${disabledReason}`}`,
      meaning: "No new work is scheduled on the group's services.",
      remedy: "When maintenance is finished, enable the group:",
      ...enableServices({ name, id }, byName.get(name)?.length === 1 ? null : binary),
    }));
}
