import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { cliNameOrId, formatNameList } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ownVolumesOf } from "#shared/registry/queries/volumes.ts";
import { membersByUid, withHostNames } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { databaseNameOf } from "#shared/services/service-cluster-views.ts";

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

const SEPARATE_BACKUP_FAILURES_MAX = 3;

/** Returns the issues of instances, scaling groups and services. */
export function workloadIssues(context: IssueContext): DetectedIssue[] {
  const members = membersByUid(context.registry).filter(({ peer }) =>
    isAliveOrSuspect(context.membership.view(peer)),
  );
  return [
    ...members.flatMap((member) => [
      ...instanceIssues(context, member),
      ...exposureIssues(context, member),
      ...memoryIssues(context, member),
      ...containerNetworkIssues(context, member),
      ...serviceIssues(context, member),
    ]),
    ...backupIssues(context, members),
    ...unmirroredIssues(context),
    ...outdatedSecretIssues(context),
    ...availabilityIssues(context),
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
  return (report?.instances?.instances ?? []).flatMap((reported): DetectedIssue[] => {
    const { uuid, state, why, end, lost = [] } = reported;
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
    const cause = failureCauseOf(reported);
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
  });
}

function lostDisksRemedy(context: IssueContext, instance: Instance, host: MemberId) {
  const { name, uuid, replica = ownVolumesOf(context.registry, uuid)[0]?.replica } = instance;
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

/** Reports each VM whose backup failed. Many other instances share one issue, since a store fails for all of them. */
function backupIssues({ registry, membership }: IssueContext, members: readonly Member[]): DetectedIssue[] {
  const all = members.flatMap(({ peer, name: host }) =>
    (membership.view(peer).report?.instances?.instances ?? []).flatMap(({ uuid, backupError: error }) => {
      const instance = registry.instances.get(uuid);
      if (error === undefined || instance?.host !== peer) return [];
      const { name, kind, deleting = false } = instance;
      return [{ uuid, name, isVm: INSTANCE_KINDS[kind].isVm, host, error, isFinal: deleting }];
    }),
  );
  const failures = all.filter(({ isFinal }) => !isFinal);
  const others = failures.filter(({ isVm }) => !isVm);
  const shared = others.length > SEPARATE_BACKUP_FAILURES_MAX ? others : [];
  const common = {
    kind: "instance_backup_failed",
    since: null,
    remedy: "Fix the cause. To see the backups that exist:",
  } as const;
  return [
    ...all
      .filter(({ isFinal }) => isFinal)
      .map(({ uuid, name, host, error }) => ({
        ...common,
        subject: name,
        hosts: [host],
        summary: `The final backup of instance ${name} on ${host} failed: ${error}`,
        meaning: "Its deletion waits for that backup. Its host tries again every minute.",
        remedy: "Fix the cause, or delete the instance and lose its data:",
        command: `muster instances delete ${cliNameOrId(name, uuid)} --no-backup`,
      })),
    ...failures
      .filter(({ isVm }) => isVm || shared.length === 0)
      .map(({ uuid, name, isVm, host, error }) => ({
        ...common,
        subject: name,
        hosts: [host],
        summary: `The scheduled backup of ${isVm ? "VM" : "instance"} ${name} on ${host} failed: ${error}`,
        meaning: "Its latest data is not backed up. Its host tries again every 15 minutes.",
        command: `muster instances backups ${cliNameOrId(name, uuid)}`,
      })),
    ...shared.slice(0, 1).map(({ host, error }) => ({
      ...common,
      subject: "",
      hosts: [...new Set(shared.map((one) => one.host))],
      summary: `The scheduled backups of ${formatNameList(shared.map(({ name }) => name))} failed; on ${host}: ${error}`,
      meaning: "Their latest data is not backed up. Their hosts try again every 15 minutes.",
      command: "muster backup list",
    })),
  ];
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

function memoryIssues({ registry, membership }: IssueContext, { peer, name: host }: Member): DetectedIssue[] {
  return (membership.view(peer).report?.instances?.instances ?? []).flatMap(
    ({ uuid, isOverLimit, memory }) => {
      const instance = registry.instances.get(uuid);
      if (!isOverLimit || instance?.host !== peer) return [];
      return {
        kind: "instance_over_memory",
        subject: instance.name,
        hosts: [host],
        since: null,
        summary: `Instance ${instance.name} on ${host} uses more than its memory limit of ${memory} MiB`,
        meaning:
          "It was started without an enforced limit. After its next start, it is killed for exceeding the limit.",
        remedy: "Raise its `memory`. To see what it uses:",
        command: `muster instances show ${cliNameOrId(instance.name, uuid)}`,
      } as const;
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
      meaning: "A container's own network needs programs that the host lacks.",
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
