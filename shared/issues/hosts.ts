import {
  formatBytes,
  formatDuration,
  shellQuote,
  formatNameList,
  cliNameOrId,
} from "#shared/lib/human-readable-format.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import { hostLoads } from "#shared/registry/queries/instances.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Member } from "#shared/registry/records/member.ts";

import { START_AGENT } from "./cluster.ts";
import { isAliveOrSuspect, hostIssuesAt, type DetectedIssue, type IssueContext } from "./rule-types.ts";
import { undrain } from "./remedies.ts";

const AGENT_LOG = "journalctl -u muster -p warning -n 30 --no-pager";

export function hostIssues(context: IssueContext): DetectedIssue[] {
  const members = membersByUid(context.registry);
  return [
    ...hostDownIssues(context, members),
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
      summary: `the clock of ${host} is ${formatDuration(offsetMs)} ${offsetMs > 0 ? "ahead" : "behind"}`,
      meaning: "Its logs and backups have wrong times, and from 5 s on joins through it are refused.",
      remedy: "Let NTP set it; that needs chrony or systemd-timesyncd:",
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
    const { clockOffsetMs, clockAlarm } = membership.view(peer);
    return peer === self || clockOffsetMs === null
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
  { registry, membership, self, now }: IssueContext,
  members: readonly Member[],
): DetectedIssue[] {
  const unresponsive = members.filter(({ peer, status, outOfService: out, failedAt }) => {
    const hostView = membership.view(peer);
    if (peer === self || status !== "active" || out !== undefined || isAliveOrSuspect(hostView)) return false;
    return hostView.liveness !== "unknown" || failedAt !== null;
  });
  if (unresponsive.length === 0) return [];
  const loads = hostLoads(registry);
  return unresponsive.map(({ peer, name, uuid, uid, failedAt, engines = [] }) => {
    const { lastSeenMsAgo, liveness } = membership.view(peer);
    const instances = (loads.get(peer)?.instances ?? []).map((one) => one.name);
    const affected = [
      ...(engines.length === 0 ? [] : [`its copies of ${formatNameList(engines.map((one) => one.name))}`]),
      ...(instances.length === 0
        ? []
        : [`the ${instances.length === 1 ? "instance" : "instances"} ${formatNameList(instances)}`]),
    ];
    const times = [lastSeenMsAgo === null ? null : now - lastSeenMsAgo, failedAt].filter((ms) => ms !== null);
    return {
      kind: "host_down",
      subject: name,
      hosts: [name],
      since: times.length === 0 ? null : Math.min(...times),
      summary: liveness === "left" ? `the agent of ${name} was stopped` : `${name} does not answer`,
      meaning:
        affected.length === 0
          ? "It has no databases and no instances."
          : `Nobody looks after ${affected.join(", and ")}.`,
      remedy: `If it is gone for good: muster join MEMBER --uid ${uid} on a new host takes its place, or muster remove ${cliNameOrId(name, uuid)}. Else see to its power and network, and start its agent; journalctl -u muster tells why that fails:`,
      command: START_AGENT,
      on: name,
    };
  });
}

function outOfService({ name, uuid, outOfService: state, changedAt }: Member): DetectedIssue[] {
  if (state === undefined) return [];
  return [
    {
      kind: "host_drained",
      subject: name,
      hosts: [name],
      since: changedAt ?? null,
      summary: `${name} is ${state}`,
      meaning: "It gets nothing new, does not vote, and nobody is told when it fails.",
      remedy: "When the work on it is done:",
      ...undrain({ name, uuid }),
    },
  ];
}

type IssueText = Pick<DetectedIssue, "kind" | "summary" | "meaning" | "remedy" | "command"> & {
  readonly subject?: string;
};

/** Describes a host's issue. Null for database and instance issues, and kinds that only newer agents support. */
function describeHostIssue(
  { membership, consensus }: IssueContext,
  { name, peer }: Member,
  { kind, of, why }: HostIssue,
): IssueText | null {
  const largest = { command: `du -xah ${shellQuote(of)} | sort -h | tail -n 20` };
  switch (kind) {
    case "halted":
      return {
        kind,
        summary: `the registry on ${name} stands still: ${why}`,
        meaning: "That agent takes no writes, and what it tells grows old.",
        remedy: "If it lasts, start the host anew (OUTAGE.md). Its log tells more:",
        command: AGENT_LOG,
      };
    case "behind":
      // Without quorum, every host's registry is behind, so that is not reported per host.
      if (!consensus.quorum) return null;
      return {
        kind: "host_behind",
        summary: `${name} does not keep up with the registry`,
        meaning: "It answers with old data, and its databases and instances hear of changes late.",
        remedy: "Measure its disk and its network:",
        command: "muster doctor",
      };
    case "disk_full":
      return {
        kind,
        summary: `the disk under ${of} on ${name} is full`,
        meaning: "Its agent takes no writes. It goes on by itself once there is room.",
        remedy: "Make room, but remove nothing of its store. What takes most:",
        ...largest,
      };
    case "disk_filling": {
      const { storage = [] } = membership.view(peer).report?.facts.live ?? {};
      const { free = null, size = null } = storage.find((one) => (one.mount_point ?? one.path) === of) ?? {};
      const left =
        free === null || size === null ? "" : `: ${formatBytes(free)} of ${formatBytes(size)} are free`;
      return {
        kind,
        subject: `${name}:${of}`,
        summary: `the disk ${of} on ${name} fills${left}`,
        meaning: "Once it is full, backups fail, databases refuse writes and instances are ended.",
        remedy: "Make room. What takes most:",
        ...largest,
      };
    }
    case "certificate_expired":
    case "certificate_expiring": {
      const isExpired = kind === "certificate_expired";
      return {
        kind,
        summary: `the API's certificate on ${name} ${isExpired ? "has expired" : "expires"} at ${why}`,
        meaning: `Clients that check it ${isExpired ? "refuse" : "will refuse"} that host. The agents among themselves do not use it.`,
        remedy: `If it is the authority that expires: muster authority renew. Else put a new one at ${of}, with its key beside it, then:`,
        command: "systemctl reload muster",
      };
    }
    case "backup_failed":
      return {
        kind,
        summary: `${name} cannot back up the registry: ${why}`,
        meaning: "Should all disks be lost, this host has only an older backup to recover from.",
        remedy: "Mend that; it tries again by itself. Meanwhile, for a backup in the present folder:",
        command: "muster backup save registry.backup",
      };
    case "logins_unreadable":
      return {
        kind,
        summary: `logins of databases cannot be read on ${name}: ${why}`,
        meaning: "That agent cannot set up these databases, nor tell how to connect to them.",
        remedy:
          'It asks the other hosts for the key. Where none has it, see "Backups" in OPERATIONS.md. Whether it reaches them:',
        command: "muster doctor",
      };
    default:
      return null;
  }
}
