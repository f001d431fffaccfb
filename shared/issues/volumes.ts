import { whyNoTakeover } from "#shared/instances/failover.ts";
import { redundancyOf, reportOfVolume } from "#shared/instances/volumes/redundancy.ts";
import { formatBytes, formatNameList, shellQuote } from "#shared/lib/human-readable-format.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import {
  labelOf,
  lastCopyHostOf,
  namedVolumes,
  standbyOf,
  volumeSetsOf,
  type VolumeSet,
} from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";

import { START_AGENT } from "./cluster.ts";
import { hasCurrentFacts, isSilent, type DetectedIssue, type IssueContext } from "./rule-types.ts";
import { singleCopyIssues, standbyMemoryIssues } from "./volume-copies.ts";

const FULL_SHARE = 0.9;
/** A report leaves out ext4's journal and tables, which take up to this much of a volume. */
const OVERHEAD = { share: 1 / 8, mibMax: 128 };

export function volumeIssues(context: IssueContext): DetectedIssue[] {
  const sets = volumeSetsOf(context.registry, context.registry.volumes.values());
  return [
    ...sets.flatMap((set) => strandedIssues(context, set)),
    ...sets.flatMap((set) => set.volumes.flatMap((volume) => reportedIssues(context, set, volume))),
    ...singleCopyIssues(context, sets),
    ...standbyMemoryIssues(context),
    ...backupIssues(context),
  ];
}

/** Reports a set whose owner is down or removed, and which no host takes over by itself. */
function strandedIssues(context: IssueContext, set: VolumeSet): DetectedIssue[] {
  const { registry } = context;
  const isRemoved = !registry.members.has(set.host);
  if (!(isRemoved || isSilent(context, set.host)) || !hasCurrentFacts(context, [])) return [];
  const [holder, named] = [lastCopyHostOf(registry, set), set.volumes.find(({ name }) => name !== undefined)];
  const first = named ?? set.volumes[0];
  // Lost data has issues of its own, and that of an instance says all about its own volumes without a second copy.
  if (first === undefined || (holder === null && (isRemoved || named === undefined))) return [];
  const isHolderUp = holder !== null && !isSilent(context, holder);
  const [label, owner] = [labelOf(registry, first), nameOf(registry, set.host)];
  const refusal = whyNoTakeover(registry, set);
  if (refusal === null && isHolderUp) return [];
  const why = refusal ?? "its replica's host is down too";
  const issue = {
    kind: "volume_unavailable",
    subject: label,
    hosts: isRemoved ? [] : [owner],
    since: null,
    summary: `Volume ${label} cannot fail over from ${isRemoved ? "a host that has left the cluster" : `${owner}, which does not respond`}: ${why}`,
    meaning: "The volume's users cannot start on another host.",
  } as const;
  const isCurrent = standbyOf(set) !== null;
  const move = `muster volumes move ${shellQuote(label)}${isCurrent ? "" : " --force"}`;
  const cost = isCurrent ? "which has all writes" : "which LOSES the writes that it lacks";
  const mayMove = holder !== null && hasCurrentFacts(context, [holder]);
  if (!isRemoved || holder === null) {
    const unless = mayMove ? `If the host is permanently lost, \`${move}\` uses the replica, ${cost}. ` : "";
    const remedy = `${unless}${mayMove ? "Otherwise bring" : "Bring"} host ${owner} back online:`;
    return [{ ...issue, remedy, command: START_AGENT, on: owner }];
  }
  if (mayMove) return [{ ...issue, remedy: `Use the replica, ${cost}:`, command: move }];
  const on = nameOf(registry, holder);
  return [{ ...issue, remedy: `Bring the replica's host ${on} back online:`, command: START_AGENT, on }];
}

function reportedIssues(context: IssueContext, set: VolumeSet, volume: Volume): DetectedIssue[] {
  const { usedMib = 0, why } = reportOfVolume(context, volume) ?? {};
  const { size, grows } = volume;
  const [label, host] = [labelOf(context.registry, volume), nameOf(context.registry, volume.host)];
  const about = { subject: label, hosts: [host], since: null };
  // For these, the issue about the missing copy gives the reason.
  const fault =
    why === undefined || ["plain", "syncing"].includes(redundancyOf(context, set, volume).state) ? null : why;
  if (usedMib >= FULL_SHARE * (size - Math.min(size * OVERHEAD.share, OVERHEAD.mibMax)))
    return [
      {
        ...about,
        kind: "volume_filling",
        summary: `Volume ${label} is almost full: ${formatBytes(usedMib * 2 ** 20)} of ${formatBytes(size * 2 ** 20)}${fault === null ? "" : `; ${fault}`}`,
        meaning: "When the volume is full, its users' writes fail.",
        ...(grows
          ? {
              remedy:
                "It grows by itself while its hosts have free space. Delete files in it, or on those hosts:",
              command: `muster volumes show ${shellQuote(label)}`,
            }
          : {
              remedy: "Delete files, or raise its size in the manifest. To grow it now:",
              command: `muster volumes grow ${shellQuote(label)} ${Math.ceil(size * 1.5)}M`,
            }),
      },
    ];
  if (fault === null) return [];
  return [
    {
      ...about,
      kind: "volume_faulty",
      summary: `Volume ${label} on ${host} has a problem: ${fault}`,
      meaning: "The volume's host keeps trying. Its users may fail to start or to write meanwhile.",
      remedy: "Fix the cause. The agent's log has the details:",
      command: "journalctl -u muster",
      on: host,
    },
  ];
}

/** The volumes share one issue, since a store fails for all of them. */
function backupIssues(context: IssueContext): DetectedIssue[] {
  const failures = namedVolumes(context.registry).flatMap((volume) => {
    const error = reportOfVolume(context, volume)?.backupError;
    return error === undefined
      ? []
      : { name: volume.name, host: nameOf(context.registry, volume.host), error };
  });
  const names = formatNameList(failures.map(({ name }) => name));
  return failures.slice(0, 1).map(({ host, error }) => ({
    kind: "volume_backup_failed",
    subject: "",
    hosts: [...new Set(failures.map((one) => one.host))],
    since: null,
    summary: `The scheduled backup of the ${failures.length === 1 ? "volume" : "volumes"} ${names} failed; on ${host}: ${error}`,
    meaning: "The latest files are not backed up. The backup is tried again every 15 minutes.",
    remedy: "Fix the cause. To see the backups that exist:",
    command: "muster volumes backups",
  }));
}
