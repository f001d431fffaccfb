import { hostCapacityOf } from "#shared/instances/host-capacity.ts";
import { whyNoReplicasOn } from "#shared/instances/volumes/placement.ts";
import { redundancyOf, REPLICATION_PACKAGES, reportOfVolume } from "#shared/instances/volumes/redundancy.ts";
import { whyNoRecord } from "#shared/instances/volumes/volume-state.ts";
import { cliNameOrId, formatBytes, formatNameList, shellQuote } from "#shared/lib/human-readable-format.ts";
import { hostLoad } from "#shared/registry/queries/host-load.ts";
import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import { hasVolumes } from "#shared/registry/queries/instance-volumes.ts";
import { isPinned } from "#shared/registry/queries/instances.ts";
import { membersByUid, nameOf } from "#shared/registry/queries/members.ts";
import {
  labelOf,
  ownVolumesOf,
  volumeLoadOf,
  volumesOn,
  type VolumeSet,
} from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";

import { START_AGENT } from "./cluster.ts";
import { restart } from "./remedies.ts";
import { isSilent, type DetectedIssue, type IssueContext } from "./rule-types.ts";

// Reports the volumes that would not survive the loss of their host. Volumes with the same cause share one issue.

/** Why a volume has one copy. Equal subjects have equal texts. */
type Cause = Omit<DetectedIssue, "since" | "summary" | "meaning"> & { readonly why: string };

export function singleCopyIssues(context: IssueContext, sets: readonly VolumeSet[]): DetectedIssue[] {
  const recorded = sets.flatMap((set) =>
    set.volumes.flatMap((volume) => {
      const cause = causeOf(context, set, volume);
      return cause === null ? [] : { label: labelOf(context.registry, volume), cause };
    }),
  );
  const all = [...recorded, ...unrecordedVolumes(context)];
  return [...Map.groupBy(all, ({ cause }) => `${cause.kind}/${cause.subject}`).values()].flatMap((same) => {
    if (same[0] === undefined) return [];
    const { why, ...issue } = same[0].cause;
    const labels = formatNameList(same.map(({ label }) => label));
    return {
      ...issue,
      since: null,
      summary: `${same.length === 1 ? `Volume ${labels} has` : `Volumes ${labels} have`} only one current copy: ${why}`,
      meaning: "Such a volume cannot fail over, and the loss of its host loses data.",
    };
  });
}

function causeOf(context: IssueContext, set: VolumeSet, volume: Volume): Cause | null {
  const { registry } = context;
  const redundancy = redundancyOf(context, set, volume);
  if (redundancy.state === "no_host") return placementCause(context, volume, redundancy.why);
  if (redundancy.state !== "plain" && redundancy.state !== "syncing") return null;
  const { why, resynced } = reportOfVolume(context, volume) ?? {};
  const [label, owner] = [labelOf(registry, volume), nameOf(registry, volume.host)];
  if (redundancy.state === "syncing" && isSilent(context, redundancy.peer)) {
    const host = nameOf(registry, redundancy.peer);
    return {
      kind: "volume_unmirrored",
      subject: `replicas on ${host}`,
      hosts: [host],
      why: `the replica's host ${host} does not respond`,
      remedy: `A new replica is built by itself if another host can keep it. Otherwise bring host ${host} back online:`,
      command: START_AGENT,
      on: host,
    };
  }
  if (why !== undefined && resynced === undefined)
    return {
      kind: "volume_unmirrored",
      subject: label,
      hosts: [owner],
      why,
      remedy: `Fix the cause${redundancy.state === "plain" ? ", and restart the volume's users" : ""}. The agent's log has the details:`,
      command: "journalctl -u muster",
      on: owner,
    };
  return redundancy.state === "plain" ? restartCause(set, label, owner) : null;
}

function restartCause({ users: [user, ...others] }: VolumeSet, label: string, owner: string): Cause {
  return {
    kind: "volume_single_copy",
    subject: user?.name ?? label,
    hosts: [owner],
    why: "replication begins at the next start",
    ...(user !== undefined && others.length === 0
      ? { remedy: "Restart the instance when it suits you:", ...restart(user) }
      : {
          remedy:
            "All users must be stopped at the same time. A move does that, for as long as the copy takes:",
          command: `muster volumes move ${shellQuote(label)}`,
        }),
  };
}

function placementCause(context: IssueContext, volume: Volume, why: string): Cause {
  const { registry, membership } = context;
  if (registry.members.size === 1)
    return {
      kind: "volume_single_copy",
      subject: "",
      hosts: [],
      why,
      remedy: "To add a host, create a join token for it:",
      command: "muster token create",
    };
  const owner = nameOf(registry, volume.host);
  const common = { kind: "volume_unmirrored", subject: `volumes on ${owner}`, hosts: [owner] } as const;
  const ownLack = whyNoReplicasOn(context, volume.host);
  const lacking = membersByUid(registry).filter(
    ({ peer }) => membership.view(peer).report?.instances?.containerVolumes?.whyNoReplicas !== undefined,
  );
  const on = ownLack === null ? lacking[0]?.name : owner;
  if (on === undefined)
    return {
      ...common,
      why: `no host can keep a replica: ${why}`,
      remedy:
        "Give a host what it lacks, or set `replicas: 1` for the volume. To add a host, create a join token:",
      command: "muster token create",
    };
  return {
    ...common,
    why: ownLack === null ? `no host can keep a replica: ${why}` : `${owner} ${ownLack}`,
    remedy: `Set \`replicas: 1\` for the volume, or install the programs on ${formatNameList(lacking.map(({ name }) => name)) || on}:`,
    command: `apt-get install ${REPLICATION_PACKAGES}`,
    on,
  };
}

/** The own volumes that are kept like other disks; see `syncOwnVolumes`. */
function unrecordedVolumes({ registry }: IssueContext): { label: string; cause: Cause }[] {
  return [...registry.instances.values()].flatMap((instance) => {
    const { uuid, name, deleting, disks } = instance;
    if (!hasVolumes(instance) || !isPinned(instance) || runOwnerOf(instance) !== undefined) return [];
    const { cause: subject, why } = whyNoRecord(instance);
    if (subject === "change" || deleting || ownVolumesOf(registry, uuid).length > 0) return [];
    const texts =
      subject === "upgrade"
        ? { remedy: "Upgrade all hosts. To see their versions:", command: "muster members" }
        : {
            remedy: "Keep all its data in `volumes`, or set `replicas: 1` for each. To see its disks:",
            command: `muster instances show ${cliNameOrId(name, uuid)}`,
          };
    const cause = { kind: "volume_single_copy", subject, why, hosts: [], ...texts } as const;
    return disks.flatMap(({ mount, replicas }) =>
      mount === undefined || replicas === 1 ? [] : { label: `${name}:${mount}`, cause },
    );
  });
}

/** Reports the hosts that keep replicas, and could not run their users if the owner were lost. */
export function standbyMemoryIssues(context: IssueContext): DetectedIssue[] {
  const { registry } = context;
  return membersByUid(registry).flatMap((member) => {
    const { peer, name } = member;
    const [{ replicas }, capacity] = [volumesOn(registry, peer), hostCapacityOf(context, member)];
    if (replicas.length === 0 || capacity === null) return [];
    const free = Math.max(0, capacity.memory - hostLoad(registry, peer).memory);
    const short = [...volumeLoadOf(registry, peer).standby].filter(([, needed]) => needed > free);
    return short.map(([from, needed]): DetectedIssue => {
      const owner = nameOf(registry, from);
      const labels = replicas.filter(({ host }) => host === from).map((one) => labelOf(registry, one));
      return {
        kind: "volume_standby_short",
        subject: `${owner} to ${name}`,
        hosts: [name],
        since: null,
        summary: `Host ${name} keeps the replicas of ${formatNameList(labels)}, but lacks the memory for their users`,
        meaning: `If ${owner} is lost, they need ${formatBytes(needed * 2 ** 20)} on ${name}, which has ${formatBytes(free * 2 ** 20)} left.`,
        remedy: `Move instances off ${name}, or lower their \`memory\`. To list them:`,
        command: "muster instances",
      };
    });
  });
}
