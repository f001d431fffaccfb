import { isOlder } from "#shared/lib/compare-versions.ts";
import { shellQuote, formatNameList } from "#shared/lib/human-readable-format.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";

import { isAliveOrSuspect, type DetectedIssue, type IssueContext } from "./rule-types.ts";
import { yieldTo } from "./remedies.ts";

export const START_AGENT = "systemctl restart muster";

export function clusterIssues(context: IssueContext): DetectedIssue[] {
  return [...splitIssues(context), ...quorumIssues(context), ...versionIssues(context)];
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
      summary: `the cluster lives a second time, as incarnation ${split.incarnation} with ${host}`,
      meaning: "Both sides take writes, and neither ends by itself.",
      remedy: "Choose the side that goes on. Then, on one host of the OTHER side, which loses its changes:",
      ...yieldTo(host),
    },
  ];
}

/** Reports lost quorum, unless an election can still succeed or this agent is halted and its view is stale. */
function quorumIssues({ consensus, registry, self, now }: IssueContext): DetectedIssue[] {
  const { quorum, electing, halted, ageMs, config } = consensus;
  if (quorum || electing || halted !== null) return [];
  const missing = consensus.missing.filter((peer) => peer !== self).map((peer) => nameOf(registry, peer));
  const voters = config.voters.length;
  const needed = Math.floor(voters / 2) + 1;
  const [first] = missing;
  const issue = {
    kind: "majority_lost",
    subject: "",
    hosts: missing,
    since: ageMs === null ? null : now - ageMs,
    meaning: "Nothing can be changed and nothing fails over. Instances that could run elsewhere are ended.",
  } as const;
  if (first === undefined)
    return [
      {
        ...issue,
        summary: "no leader is known, although no voter is known to be missing",
        remedy: "Look for what keeps the hosts apart:",
        command: "muster doctor",
      },
    ];
  return [
    {
      ...issue,
      summary: `no majority: ${needed} of ${voters} voters are needed; missing: ${formatNameList(missing)}`,
      remedy:
        "If they run, this host is cut off: muster doctor. If their disks are lost for good: muster recover --dry-run. Else bring them back:",
      command: START_AGENT,
      on: first,
    },
  ];
}

function versionIssues(context: IssueContext): DetectedIssue[] {
  const { registry, membership } = context;
  const members = membersByUid(registry);
  const versions = [...new Set(members.map((one) => one.software_version))];
  const newest = versions.reduce((best, one) => (isOlder(best, one) ? one : best), versions[0] ?? "");
  const older = members.filter((one) => isOlder(one.software_version, newest));
  const next = older.find(({ peer }) => isAliveOrSuspect(membership.view(peer))) ?? older[0];
  if (next === undefined) return [];
  const upgraded = members.flatMap((one) => (one.software_version === newest ? (one.changedAt ?? []) : []));
  const architecture = membership.view(next.peer).report?.facts.static.cpu.architecture ?? "";
  const file = `./muster_${newest}_${/arm|aarch/.test(architecture) ? "arm64" : "amd64"}.deb`;
  return [
    {
      kind: "versions_differ",
      subject: "",
      hosts: older.map(({ name }) => name),
      since: upgraded.length === 0 ? null : Math.min(...upgraded),
      summary: `not all hosts run ${newest}: ${formatNameList(older.map((one) => `${one.name} has ${one.software_version}`))}`,
      meaning: "What is new cannot be used, and this list may lack what is wrong on the older hosts.",
      remedy: "Finish the upgrade, host by host. In the folder with the package:",
      command: `apt-get install -y ${shellQuote(file)}`,
      on: next.name,
    },
  ];
}
