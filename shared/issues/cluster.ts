import { architectureOf } from "#shared/instances/image-offers.ts";
import { isOlder } from "#shared/lib/compare-versions.ts";
import { shellQuote, formatNameList } from "#shared/lib/human-readable-format.ts";
import { OLDEST_PEER_VERSION, UPGRADE_STEP } from "#shared/lib/oldest-peer.ts";
import { massFailureOf, PACE_INTERVAL_MS } from "#shared/registry/queries/mass-failure.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";

import {
  hasLostQuorum,
  isAliveOrSuspect,
  isRegistryStale,
  isResponding,
  isSilent,
  type DetectedIssue,
  type IssueContext,
} from "./rule-types.ts";
import { yieldTo } from "./remedies.ts";
import { jobsBlockingRaise } from "#shared/registry/level-6/unfinished-jobs.ts";

export const START_AGENT = "systemctl restart muster";

export function clusterIssues(context: IssueContext): DetectedIssue[] {
  return [
    ...splitIssues(context),
    ...tooOldIssues(context),
    ...quorumIssues(context),
    ...massFailureIssues(context),
    ...versionIssues(context),
  ];
}

function splitIssues({ split, registry }: IssueContext): DetectedIssue[] {
  if (split === null) return [];
  const host = nameOf(registry, split.peer);
  return [
    {
      kind: "split",
      subject: "",
      hosts: [host],
      since: null,
      summary: `Cluster is split in two: host ${host} is on the other side, in incarnation (cluster generation) ${split.incarnation}`,
      meaning: "Both sides of the split accept writes, and neither stops automatically.",
      remedy:
        "Choose the side to keep. Then run this on one host of the OTHER side; that side loses its changes since the split:",
      ...yieldTo(host),
    },
  ];
}

function tooOldIssues({ tooOld, registry }: IssueContext): DetectedIssue[] {
  const refused = [...(tooOld ?? [])].map(([peer, version]) => ({ name: nameOf(registry, peer), version }));
  if (refused.length === 0) return [];
  return [
    {
      kind: "agent_too_old",
      subject: "",
      hosts: refused.map(({ name }) => name),
      since: null,
      summary: `Agents older than ${OLDEST_PEER_VERSION} are refused: ${formatNameList(refused.map(({ name, version }) => `${name} runs ${version}`))}`,
      meaning: "This agent does not connect to them, so it counts their hosts as down.",
      remedy: `You must ${UPGRADE_STEP}. To stop muster, run this on each host:`,
      command: "systemctl stop muster",
    },
  ];
}

/** Reports lost quorum, unless an election can still succeed or this agent is halted and its view is stale. */
function quorumIssues({ consensus, registry, membership, self, now }: IssueContext): DetectedIssue[] {
  const { halted, ageMs, config } = consensus;
  if (!hasLostQuorum(consensus) || halted !== null) return [];
  const silent = config.voters.filter((peer) => !isResponding(membership.view(peer)));
  const missing = [...new Set([...consensus.missing, ...silent])]
    .filter((peer) => peer !== self)
    .map((peer) => nameOf(registry, peer));
  const voters = config.voters.length;
  const needed = Math.floor(voters / 2) + 1;
  const [first] = missing;
  const issue = {
    kind: "majority_lost",
    subject: "",
    hosts: missing,
    since: ageMs === null ? null : now - ageMs,
    meaning:
      "The cluster accepts no changes and cannot fail over. Instances that could be restarted on another host are stopped, so that they never run on two hosts. Scaling groups keep running, unless they are fenced.",
  } as const;
  if (first === undefined)
    return [
      {
        ...issue,
        summary: "Cluster has no leader, although no voter is known to be down",
        remedy: "Check the network between the hosts:",
        command: "muster doctor",
      },
    ];
  return [
    {
      ...issue,
      summary: `Cluster has no quorum: ${needed} of ${voters} voters are needed; unreachable: ${formatNameList(missing)}`,
      remedy:
        "If those voters are running, this host is cut off from them: run `muster doctor`. If their disks are permanently lost, run `muster recover --dry-run`. Otherwise restart their agents:",
      command: START_AGENT,
      on: first,
    },
  ];
}

function massFailureIssues(context: IssueContext): DetectedIssue[] {
  if (isRegistryStale(context.consensus)) return [];
  const failure = massFailureOf(context.registry, (peer) => isSilent(context, peer));
  if (failure === null) return [];
  const { silent, total, replacementsMax } = failure;
  return [
    {
      kind: "mass_failure",
      subject: "",
      hosts: silent.map(({ name }) => name),
      since: null,
      summary: `${silent.length} of ${total} hosts went silent at once, so their work is replaced slowly`,
      meaning: `Their instances and database replicas are replaced ${replacementsMax} at a time, every ${PACE_INTERVAL_MS / 1000} s, so as not to overload the other hosts. Database primaries fail over at full speed.`,
      remedy:
        "This ends when half of the hosts respond, or when those that are permanently lost are removed with `muster remove`. Look for a common cause, such as the network or an upgrade:",
      command: "muster doctor",
    },
  ];
}

/** Once all hosts are upgraded, only an unfinished job can hold the rules level back. */
function heldRaiseIssues({ registry }: IssueContext): DetectedIssue[] {
  const [job] = jobsBlockingRaise(registry);
  if (job === undefined) return [];
  return [
    {
      kind: "versions_differ",
      subject: "",
      hosts: [],
      since: null,
      summary: `The upgrade is incomplete until job ${job} has ended`,
      meaning: "The job needs the rules of the previous release, so new features are unavailable.",
      remedy: "Wait for the job, or cancel it:",
      command: `muster jobs cancel ${job}`,
    },
  ];
}

function versionIssues(context: IssueContext): DetectedIssue[] {
  const { registry, membership } = context;
  const members = membersByUid(registry).filter(({ peer }) => context.tooOld?.has(peer) !== true);
  const versions = [...new Set(members.map((one) => one.software_version))];
  const newest = versions.reduce((best, one) => (isOlder(best, one) ? one : best), versions[0] ?? "");
  const older = members.filter((one) => isOlder(one.software_version, newest));
  const next = older.find(({ peer }) => isAliveOrSuspect(membership.view(peer))) ?? older[0];
  if (next === undefined) return heldRaiseIssues(context);
  const upgraded = members.flatMap((one) => (one.software_version === newest ? (one.changedAt ?? []) : []));
  const file = `./muster_${newest}_${architectureOf(context, next.peer) === "arm64" ? "arm64" : "amd64"}.deb`;
  return [
    {
      kind: "versions_differ",
      subject: "",
      hosts: older.map(({ name }) => name),
      since: upgraded.length === 0 ? null : Math.min(...upgraded),
      summary: `Upgrade to ${newest} is incomplete: ${formatNameList(older.map((one) => `${one.name} runs ${one.software_version}`))}`,
      meaning:
        "New features are unavailable, and issues on hosts with an older version may be missing from this list.",
      remedy:
        "Upgrade the remaining hosts one at a time. Run this in the directory that contains the package:",
      command: `apt-get install -y ${shellQuote(file)}`,
      on: next.name,
    },
  ];
}
