import {
  formatBytes,
  formatDuration,
  shellQuote,
  formatNameList,
  cliNameOrId,
} from "#shared/lib/human-readable-format.ts";
import { OVERLOAD_WAIT_MS } from "#shared/model/overload.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { START_AGENT } from "./cluster.ts";
import { wrongAddressIssues } from "./host-addresses.ts";
import { FULL, IN_STORE } from "./local-detection.ts";
import {
  isAliveOrSuspect,
  isRegistryStale,
  hostIssuesAt,
  type DetectedIssue,
  type IssueContext,
} from "./rule-types.ts";
import { undrain } from "./remedies.ts";
import { volumesOn } from "#shared/registry/queries/volumes.ts";
import { instancesOn } from "#shared/registry/queries/host-load.ts";
import { isVacant } from "#shared/registry/queries/rehearsal.ts";

const AGENT_LOG = "journalctl -u muster -p warning -n 30 --no-pager";

export function hostIssues(context: IssueContext): DetectedIssue[] {
  // A vacant slot has the name of an original host, to which no remedy may point.
  const members = membersByUid(context.registry).filter((one) => !isVacant(one));
  return [
    ...hostDownIssues(context, members),
    ...wrongAddressIssues(context, members),
    ...members.flatMap(outOfService),
    ...members.flatMap((member) =>
      hostIssuesAt(context, member.peer).flatMap((hostIssue) => {
        const found = describeHostIssue(context, member, hostIssue);
        const { name } = member;
        return found === null
          ? []
          : [{ subject: name, hosts: [name], since: hostIssue.since, on: name, ...found }];
      }),
    ),
    ...clocksOff(context).map(({ host, offsetMs }): DetectedIssue => ({
      kind: "clock_off",
      subject: host,
      hosts: [host],
      since: null,
      summary: `Clock of host ${host} is ${formatDuration(offsetMs)} ${offsetMs > 0 ? "ahead" : "behind"}`,
      meaning:
        "The host's logs and backups have wrong timestamps. If the skew exceeds 5 s, new hosts cannot join through this host.",
      remedy: "Turn on NTP, which needs chrony or systemd-timesyncd:",
      command: "timedatectl set-ntp true",
      on: host,
    })),
  ];
}

/** Returns hosts with skewed clocks (positive means ahead). If most peers are skewed, blames this host instead. */
export function clocksOff(
  context: Pick<IssueContext, "self" | "membership" | "registry">,
): { readonly host: string; readonly offsetMs: number }[] {
  const { self, membership, registry } = context;
  const others = [...registry.members.values()].flatMap(({ peer, name }) => {
    const { clockOffsetMs, clockAlarm, liveness } = membership.view(peer);
    return peer === self || clockOffsetMs === null || liveness === "dead" || liveness === "left"
      ? []
      : [{ host: name, offsetMs: clockOffsetMs, clockAlarm }];
  });
  const off = others.filter(({ clockAlarm }) => clockAlarm).toSorted((a, b) => a.offsetMs - b.offsetMs);
  const middle = off[Math.floor(off.length / 2)];
  if (middle !== undefined && others.length > 1 && off.length > others.length / 2)
    return [{ host: registry.members.get(self)?.name ?? self, offsetMs: -middle.offsetMs }];
  return off.map(({ host, offsetMs }) => ({ host, offsetMs }));
}

/** Reports unresponsive hosts, except those that are out of service or have not been seen yet. */
function hostDownIssues(
  { registry, membership, consensus, self, now }: IssueContext,
  members: readonly Member[],
): DetectedIssue[] {
  const unresponsive = members.filter(({ peer, status, outOfService: out, failedAt }) => {
    const hostView = membership.view(peer);
    if (peer === self || status !== "active" || out !== undefined || isAliveOrSuspect(hostView)) return false;
    return hostView.liveness !== "unknown" || failedAt !== null;
  });
  if (unresponsive.length === 0) return [];
  return unresponsive.map((member) => {
    const { peer, name, failedAt, engines = [] } = member;
    const { lastSeenMsAgo, liveness } = membership.view(peer);
    const instances = instancesOn(registry, peer).instances.map((one) => one.name);
    const volumes = volumesOn(registry, peer).owned.flatMap((one) => one.name ?? []);
    const affected = [
      ...(engines.length === 0
        ? []
        : [`this host's replicas of ${formatNameList(engines.map((one) => one.name))}`]),
      ...(instances.length === 0
        ? []
        : [`the ${instances.length === 1 ? "instance" : "instances"} ${formatNameList(instances)}`]),
      ...(volumes.length === 0
        ? []
        : [`the ${volumes.length === 1 ? "volume" : "volumes"} ${formatNameList(volumes)}`]),
    ];
    const times = [lastSeenMsAgo === null ? null : now - lastSeenMsAgo, failedAt].filter((ms) => ms !== null);
    const issue = {
      kind: "host_down",
      subject: name,
      hosts: [name],
      since: times.length === 0 ? null : Math.min(...times),
      summary: liveness === "left" ? `Agent on ${name} was stopped` : `Host ${name} is down`,
      meaning:
        affected.length === 0
          ? "The host has no databases and no instances."
          : `No reachable agent manages ${affected.join(", and ")}.`,
      command: START_AGENT,
      on: name,
    } as const;
    const check = "its power, its network and `journalctl -u muster`, then start its agent:";
    if (liveness !== "left" && isRegistryStale(consensus))
      return {
        ...issue,
        summary: `Host ${name} is unreachable from ${nameOf(registry, self)}`,
        meaning: "Without quorum, it is unknown whether that host is down or this one is cut off.",
        remedy: `If ${name} is running, run \`muster doctor\` to check the network. Otherwise check ${check}`,
      };
    // The cluster marks a host as failed after a minute, and refuses a replacement before that.
    if (failedAt === null || isRegistryStale(consensus)) return { ...issue, remedy: `Check ${check}` };
    return {
      ...issue,
      remedy: `${replacementAdvice(member, registry.members.get(self))} Otherwise check ${check}`,
    };
  });
}

function replacementAdvice({ name, uuid, uid }: Member, self: Member | undefined): string {
  const join = `muster join ${shellQuote(self?.addr ?? "MEMBER")} --uid ${uid} --admin USER`;
  const remove = `muster remove ${cliNameOrId(name, uuid)}`;
  return `If the host is permanently lost, run \`${remove}\`, or replace it: run \`${join}\` on an empty host, with an administrator's name as USER.`;
}

function outOfService({ name, uuid, outOfService: state, changedAt }: Member): DetectedIssue[] {
  if (state === undefined) return [];
  return [
    {
      kind: "host_drained",
      subject: name,
      hosts: [name],
      since: changedAt ?? null,
      summary: `Host ${name} is ${state}`,
      meaning:
        "The host gets no new workloads, and votes only while no other host can. No issue is reported if it goes down.",
      remedy: "When maintenance is finished, put the host back in service:",
      ...undrain({ name, uuid }),
    },
  ];
}

type IssueText = Pick<DetectedIssue, "kind" | "summary" | "meaning" | "remedy" | "command"> & {
  readonly subject?: string;
};

/** Describes a host's issue. Null for database and instance issues, and kinds that only newer agents support. */
function describeHostIssue(
  context: IssueContext,
  { name, peer }: Member,
  { kind, of, why }: HostIssue,
): IssueText | null {
  const { membership, consensus } = context;
  const largest = { command: `du -xah ${shellQuote(of)} | sort -h | tail -n 20` };
  switch (kind) {
    case "halted":
      return {
        kind,
        summary: `Registry on ${name} has stopped applying changes: ${why}`,
        meaning: "The host's agent rejects writes and serves stale data.",
        remedy:
          "If this persists, reset the host and join it again, as docs/guides/RECOVERY.md describes. For details, see the agent's log:",
        command: AGENT_LOG,
      };
    case "behind":
      // Without quorum, every host's registry is behind, so that is not reported per host.
      if (!consensus.quorum) return null;
      return {
        kind: "host_behind",
        summary: `Host ${name} lags behind the registry`,
        meaning: "The host serves stale data, and changes reach its databases and instances late.",
        remedy: "Check the host's disk and network latency:",
        command: "muster doctor",
      };
    case "leader_overloaded":
      return {
        kind,
        summary: `Leader ${name} is overloaded, so failover may be slower`,
        meaning: `It waits ${OVERLOAD_WAIT_MS / 1000} s longer before it counts a silent host as down. Primaries and fenced instances are still replaced when their leases expire.`,
        remedy:
          "Reduce the host's load, or check its network with `muster doctor`. To see what uses its CPUs:",
        command: "top -b -n 1 | head -n 20",
      };
    case "disk_full":
      return {
        kind,
        summary: `Disk that holds ${of} on ${name} is full`,
        meaning: "The host's agent rejects writes. It resumes automatically when there is free space.",
        remedy:
          "Free up space, but do not delete any file of the agent's registry store. To list the largest files and directories:",
        ...largest,
      };
    case "disk_filling": {
      if (why === FULL) return describeFullDisk(context, { name, peer }, of, largest.command);
      const { storage = [] } = membership.view(peer).report?.facts.live ?? {};
      const { free = null, size = null } = storage.find((one) => (one.mount_point ?? one.path) === of) ?? {};
      const left =
        free === null || size === null ? "" : `: ${formatBytes(free)} of ${formatBytes(size)} are free`;
      return {
        kind,
        subject: `${name}:${of}`,
        summary: `Disk ${of} on ${name} is almost full${left}`,
        meaning: "When the disk is full, backups fail, databases refuse writes and instances are stopped.",
        remedy: "Free up space. To list the largest files and directories:",
        ...largest,
      };
    }
    case "certificate_expired":
    case "certificate_expiring": {
      const isExpired = kind === "certificate_expired";
      return {
        kind,
        summary: `API certificate on ${name} ${isExpired ? "expired" : "expires"} at ${why}`,
        meaning: `Clients that verify the certificate ${isExpired ? "reject" : "will reject"} this host. Traffic between agents is not affected.`,
        remedy: `If the CA itself is expiring, run \`muster ca renew --overlap\`. Otherwise install a new certificate at ${of} and its key in the same directory, then reload the agent:`,
        command: "systemctl reload muster",
      };
    }
    case "backup_failed":
      return {
        kind,
        ...(of === IN_STORE
          ? {
              summary: `Host ${name} cannot copy the registry or an image file to the backup store: ${why}`,
              meaning: "If all hosts are lost, the store lacks the latest changes.",
            }
          : {
              summary: `Host ${name} cannot back up the registry: ${why}`,
              meaning:
                "If the registry is lost on all hosts, this host has only an older backup to recover from.",
            }),
        remedy:
          "Fix the reported error; the agent retries the backup automatically. To save a backup in the current directory now:",
        command: "muster backup save registry.backup",
      };
    case "notification_failed":
      return {
        kind,
        subject: of,
        summary: `Host ${name} cannot call the ${of} URL: ${why}`,
        meaning:
          of === "webhook"
            ? "No notifications arrive. The host tries again, at least every 5 minutes."
            : "The service that expects the heartbeat will report the cluster as down.",
        remedy:
          "Fix the receiver, or store another URL with `muster secrets set`. To see the receiver's response:",
        command: "muster notify test",
      };
    case "logins_unreadable":
      return {
        kind,
        summary: `Database credentials cannot be read on ${name}: ${why}`,
        meaning: "The host's agent cannot configure these databases or show their connection details.",
        remedy:
          "The agent requests the decryption key from the other hosts. If no host has the key, restoring a lost database gives it new credentials; for others, see docs/guides/DISASTER-RECOVERY.md. To check that the other hosts are reachable:",
        command: "muster doctor",
      };
    default:
      return null;
  }
}

/** Describes a disk without free space. Null if the agent reports that same disk because it cannot write to it. */
function describeFullDisk(
  context: IssueContext,
  { name, peer }: Pick<Member, "name" | "peer">,
  disk: string,
  command: string,
): IssueText | null {
  const isReported = hostIssuesAt(context, peer).some(
    ({ kind, of }) => kind === "disk_full" && `${of}/`.startsWith(disk.replace(/\/?$/, "/")),
  );
  if (isReported) return null;
  return {
    kind: "disk_full",
    subject: `${name}:${disk}`,
    summary: `Disk ${disk} on ${name} is full`,
    meaning: "Backups fail, and databases and instances on that disk cannot write.",
    remedy: "Free up space. To list the largest files and directories:",
    command,
  };
}
