import { hasNoHost, nodeLocationsOf } from "#shared/databases/ha/set-replicas.ts";
import { cliNameOrId, formatNameList, shellQuote } from "#shared/lib/human-readable-format.ts";
import { filesOf } from "#shared/model/images.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { hasLostDisks } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { isManaged } from "#shared/registry/queries/managed-replica-sets.ts";
import { isVolumeLost, namedVolumes, type NamedVolume } from "#shared/registry/queries/volumes.ts";
import type { HostIssueKind } from "#shared/model/host-issues.ts";
import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

import { hasIssue } from "./issue-tracking.ts";
import { hasCurrentFacts, hostIssuesAt, type DetectedIssue, type IssueContext } from "./rule-types.ts";

// Records whose data no host has any more, as after a recovery on new hosts. instance-availability.ts reports lost disks.

export const RESTORE_ALL = "`muster backup restore-lost` restores all lost data at once.";

type View = Pick<IssueContext, "registry" | "membership" | "consensus">;

export function lostDataIssues(context: IssueContext): DetectedIssue[] {
  return [
    ...lostDatabases(context).map((set) => describeLostDatabase(context, set)),
    ...lostVolumes(context).map(describeLostVolume),
    ...lostImageFiles(context),
    ...lostSecrets(context),
  ];
}

/** Returns the sets without a replica, or whose last primary's host is gone and whose replicas all report no data. */
export function lostDatabases(context: View): ReplicaSet[] {
  if (!hasCurrentFacts(context, [])) return [];
  const { registry } = context;
  const locations = nodeLocationsOf(registry);
  return (appliedConfiguration(registry)?.replicaSets ?? []).filter((set) => {
    const primary = registry.masters.get(set.uuid);
    // A set that muster has never run is configured by other means.
    if (hasNoHost(set, locations)) return isManaged(set) || primary?.begun === true;
    if (primary?.node !== null || primary.restore?.awaited === true) return false;
    if (registry.members.has(primary.host ?? "")) return false;
    return set.nodes.every(({ uuid, off }) => {
      const peer = locations.get(uuid)?.peer;
      if (off || peer === undefined) return true;
      return (
        hasCurrentFacts(context, [peer]) && hasIssue(hostIssuesAt(context, peer), "database_empty", uuid)
      );
    });
  });
}

/** Returns the instances whose disks were only on hosts that have left the cluster. */
export function lostInstances(context: View): Instance[] {
  if (!hasCurrentFacts(context, [])) return [];
  return [...context.registry.instances.values()].filter((one) => hasLostDisks(context.registry, one));
}

export function lostVolumes(context: View): NamedVolume[] {
  if (!hasCurrentFacts(context, [])) return [];
  return namedVolumes(context.registry).filter((one) => isVolumeLost(context.registry, one));
}

function describeLostVolume({ name }: NamedVolume): DetectedIssue {
  return {
    kind: "volume_lost",
    subject: name,
    hosts: [],
    since: null,
    summary: `Volume ${name} has lost all its copies`,
    meaning: `The volume's users cannot start until it is restored. ${RESTORE_ALL}`,
    remedy:
      "If it has no backup, add `--empty` to go on WITHOUT its files. Otherwise restore the newest one:",
    command: `muster volumes restore ${name} --force`,
  };
}

function describeLostDatabase(context: IssueContext, set: ReplicaSet): DetectedIssue {
  const name = set.name ?? set.uuid;
  const cliName = cliNameOrId(name, set.uuid);
  const issue = {
    kind: "database_lost",
    subject: name,
    hosts: [],
    since: null,
    summary: `Database ${name} has lost all its replicas`,
  } as const;
  const deletion = `muster databases delete ${cliName} --no-backup --force`;
  if (set.source !== undefined)
    return {
      ...issue,
      meaning: `The database no longer follows ${set.source}.`,
      remedy: "Delete the database, then create it again:",
      command: deletion,
    };
  const password =
    reported(context, "logins_lost").length > 0
      ? "If the key of its passwords stays lost, a restore generates new ones."
      : "A restore keeps its ports and passwords.";
  return {
    ...issue,
    meaning: `The hosts that had its data were replaced or removed, so applications cannot use it. ${password} ${RESTORE_ALL}`,
    remedy: `If it has no backup, delete it with \`${deletion}\`. Otherwise restore the newest one:`,
    command: `muster databases restore ${cliName} --force`,
  };
}

function lostImageFiles(context: IssueContext): DetectedIssue[] {
  const lost = new Map(reported(context, "image_file_lost").map((one) => [one.of, one]));
  return [...lost.values()].flatMap(({ of: checksum, why, since }): DetectedIssue[] => {
    const uses = [...context.registry.images.values()].flatMap(({ id, definition }) =>
      filesOf(definition).flatMap((file) =>
        file.checksum === checksum ? { id, file, isPulled: definition.blobs !== undefined } : [],
      ),
    );
    const [first] = uses;
    if (first === undefined) return [];
    return [
      {
        kind: "image_file_lost",
        subject: `${first.id}:${first.file.name}`,
        hosts: [],
        since,
        summary: `No host has the file ${first.file.name} of image ${formatNameList(uses.map(({ id }) => id))}${why && `: ${why}`}`,
        meaning: "Instances of the image cannot start.",
        remedy: `If nothing needs the image, run \`muster images remove ${first.id}\`. Otherwise ${first.isPulled ? "pull it again, with its registry before the name" : "upload the same file again, from its directory"}:`,
        command: `muster images upload ${shellQuote(`${first.isPulled ? "docker://" : "./"}${first.file.name}`)}`,
      },
    ];
  });
}

function lostSecrets(context: IssueContext): DetectedIssue[] {
  const lost = new Map(reported(context, "secret_lost").map((one) => [one.of, one]));
  return [...lost.values()].map(({ of: name, why: keyId, since }) => ({
    kind: "secret_lost",
    subject: name,
    hosts: [],
    since,
    summary: `Secret ${name} cannot be decrypted: no host has its key`,
    meaning: "Instances that use the secret cannot start.",
    remedy: `Put ${keyId}.key into the login-keys directory of any host, or enter the value again:`,
    command: `muster secrets set ${shellQuote(name)}`,
  }));
}

function reported(context: IssueContext, kind: HostIssueKind) {
  const all = [...context.registry.members.keys()].flatMap((peer) => hostIssuesAt(context, peer));
  return all.filter((one) => one.kind === kind);
}
